//! Orders and renews the gateway's certificates from an ACME server (RFC 8555), with HTTP-01 challenges.
//!
//! Guarantees:
//!
//! - Nothing is contacted unless `acme.directory` is set. Only the leader orders, and only for declared hosts.
//! - The account, challenges, certificates and backoff are in the replicated state, with private keys sealed. A new leader
//!   repeats an unfinished order, and keeps to the backoff.
//! - A failed order never removes a certificate.
//!
//! The gateway answers the challenges and presents the certificates. Wildcards, DNS-01, external account binding and revocation
//! are left out.

mod account;
mod order;
mod plan;
mod transport;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use metrics::gauge;
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use self::{order::Issuer, plan::Settings};
use crate::{
    config::ManagerConfig,
    consensus::Consensus,
    model::{CertificateState, HostName, Suspended, Timestamp},
    security::Keyring,
    state::State,
    task::spawn_boxed,
    telemetry::GATEWAY_CERTIFICATES,
};

/// The time between two passes.
const PERIOD: Duration = Duration::from_secs(1);

/// The most orders in progress.
const CONCURRENT_ORDERS: usize = 4;

fn now() -> Timestamp {
    SystemTime::now().into()
}

/// The work of one leader with one set of settings. Dropping it cancels its orders.
struct Leading {
    issuer: Arc<Issuer>,
    orders: BTreeMap<HostName, AbortOnDropHandle<()>>,
}

/// Keeps the metrics of the certificates up to date, and orders them while this manager leads. It never returns.
pub async fn run(consensus: Consensus, keyring: Arc<Keyring>, config: watch::Receiver<Arc<ManagerConfig>>) {
    let leadership = consensus.watch_leadership();
    let mut leading: Option<Leading> = None;
    loop {
        sleep(PERIOD).await;
        let current = Arc::clone(&config.borrow());
        let (term, settings) = (leadership.borrow().map(|one| one.term), Settings::of(&current));
        show(&consensus.objects(), &current);
        let Some(term) = term.filter(|_| !consensus.objects().settings().suspends(Suspended::Acme)) else {
            leading = None;
            continue;
        };
        leading.take_if(|one| one.issuer.term != term || one.issuer.settings != settings);
        let leading = leading.get_or_insert_with(|| Leading {
            issuer: Arc::new(Issuer::new(consensus.clone(), keyring.clone(), term, settings)),
            orders: BTreeMap::new(),
        });
        leading.pass(&consensus).await;
    }
}

impl Leading {
    async fn pass(&mut self, consensus: &Consensus) {
        // An order ends after its result was applied, so the state must be read after this.
        self.orders.retain(|_, order| !order.is_finished());
        let plan = plan::plan(&consensus.objects(), &self.issuer.settings, now());
        self.orders
            .retain(|host, _| plan.due.contains(host) || plan.held.contains(host));
        for host in plan.due {
            if self.orders.len() < CONCURRENT_ORDERS && !self.orders.contains_key(&host) {
                let order = spawn_boxed(self.issuer.clone().obtain(host.clone()));
                self.orders.insert(host, AbortOnDropHandle::new(order));
            }
        }
        for step in plan.cleanup {
            if let Err(why) = self.issuer.propose(step).await {
                debug!(why, "cannot clean up after a host that is no longer declared");
                break;
            }
        }
    }
}

fn show(state: &State, config: &ManagerConfig) {
    let (now, own) = (now(), config.acme_hosts());
    let declared = own.map(|own| state.declared_hosts(&own)).unwrap_or_default();
    let states = declared
        .iter()
        .map(|(host, _)| match state.certificate(host.as_str()) {
            Some(record) => record.state(now),
            None if state.has_room_for_certificate() => CertificateState::Pending,
            None => CertificateState::Failed,
        });
    let states: Vec<_> = states.collect();
    for (which, label) in [
        (CertificateState::Pending, "pending"),
        (CertificateState::Valid, "valid"),
        (CertificateState::RenewalFailed, "renewal_failed"),
        (CertificateState::Failed, "failed"),
    ] {
        let count = states.iter().filter(|one| **one == which).count();
        gauge!(GATEWAY_CERTIFICATES, "state" => label).set(count as f64);
    }
}
