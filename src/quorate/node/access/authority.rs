//! Keeps what this manager shows and trusts as the state says, while it runs: connections that are open stay.
//!
//! The state names the CAs that count. The keys of one that are not here yet are asked of other managers: this one was
//! away when it took over, or has just joined. Its own certificate is made anew when another CA signs, and in time before
//! it ends.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use metrics::gauge;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::identity::Identity;
use crate::{
    config::ManagerConfig,
    consensus::Consensus,
    model::{ManagerId, ObjectKind, Revision, Tables, error_chain},
    node::base::Base,
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId},
    security::{Credentials, Fingerprint, Keyring, Leaf, SecurityError},
    task::run_blocking,
    telemetry::CERTIFICATE_END,
};

/// How often the certificate is looked at, by a wall clock that may leap.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// Until what failed is tried again.
const AGAIN: Duration = Duration::from_secs(1);

/// For each manager to answer, a connection included.
const ANSWER: Duration = Duration::from_secs(2);

/// Requests the keys of the CA with this fingerprint.
#[derive(Debug, Serialize, Deserialize)]
struct CaRequest([u8; 32]);

impl PeerRequest for CaRequest {
    const ID: QuestionId = QuestionId(53);
    type Answer = String;
}

/// Keeps the keys of a CA that may take over.
#[derive(Serialize, Deserialize)]
pub(in crate::node) struct KeepCa(pub String);

impl PeerRequest for KeepCa {
    const ID: QuestionId = QuestionId(54);
    type Answer = ();
}

/// Answers what other managers ask about CAs.
pub(in crate::node) fn answer(peers: &Peers, keyring: &Arc<Keyring>, consensus: &Consensus) {
    let consensus = consensus.clone();
    peers.answer(
        ConnectionKind::FORWARD,
        keyring,
        move |keyring, from, CaRequest(ca)| {
            // It has a connection until it is out of the membership.
            let retired = consensus.objects().manager_pin(from).retired;
            async move {
                let shared = keyring.share(Fingerprint::from_bytes(ca)).filter(|_| !retired);
                shared.ok_or_else(|| "this manager does not have the keys of that CA".to_owned())
            }
        },
    );
    peers.answer(
        ConnectionKind::FORWARD,
        keyring,
        |keyring, _, KeepCa(coming)| async move { on_disk(move || keyring.keep(&coming)).await },
    );
}

/// Does what waits for a disk where it holds nobody up; an error is told with its causes.
pub(super) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SecurityError> + Send + 'static,
) -> Result<T, String> {
    match run_blocking(work).await {
        Ok(done) => done.map_err(|error| error_chain(&error)),
        // The process is ending.
        Err(error) => Err(error.to_string()),
    }
}

/// The certificate of a manager, made anew if it has to be.
///
/// # Errors
/// As [`Leaf::for_manager`].
pub(in crate::node) fn leaf(identity: &Identity, hosts: &[String]) -> Result<Leaf, SecurityError> {
    Leaf::for_manager(&identity.keyring.ca(), &identity.tls_dir(), identity.id, hosts)
}

/// What has to follow.
struct Follower {
    consensus: Consensus,
    peers: Peers,
    keyring: Arc<Keyring>,
    credentials: Arc<Credentials>,
    dir: PathBuf,
    id: ManagerId,
    /// The certificate's names include the gateway's, which the cluster's settings can change.
    settings: watch::Receiver<Arc<ManagerConfig>>,
}

impl Base {
    /// Follows the state until the shutdown.
    pub fn follow_authority(&self) -> impl Future<Output = ()> + use<> {
        let follower = Follower {
            consensus: self.consensus.clone(),
            peers: self.peers.clone(),
            keyring: self.identity.keyring.clone(),
            credentials: self.credentials.clone(),
            dir: self.identity.tls_dir(),
            id: self.identity.id,
            settings: self.settings.clone(),
        };
        follower.run(self.shutdown.clone())
    }
}

impl Follower {
    async fn run(self, end: CancellationToken) {
        let following = async {
            let mut changes = self.consensus.watch(Tables::of(&[ObjectKind::Cluster]));
            let (mut told, mut settings) = (None, self.settings.clone());
            loop {
                let version = self.version();
                settings.mark_unchanged();
                let failed = self.follow().await.err();
                if let Some(why) = failed.as_ref().filter(|_| failed != told) {
                    warn!(why, "this manager's certificates are not up to date; retrying");
                }
                let pause = if failed.is_some() { AGAIN } else { LOOK_EVERY };
                told = failed;
                let another = async { while self.version() == version && changes.changed().await.is_ok() {} };
                tokio::select! {
                    _ = timeout(pause, another) => {}
                    Ok(()) = settings.changed() => {}
                }
            }
        };
        end.run_until_cancelled(following).await;
    }

    fn version(&self) -> Revision {
        self.consensus.objects().authority().version
    }

    async fn follow(&self) -> Result<(), String> {
        let authority = self.consensus.objects().authority().clone();
        let cas = authority
            .cas
            .iter()
            .map(|ca| Fingerprint::from_bytes(ca.fingerprint));
        let cas: Vec<_> = cas.collect();
        if !cas.is_empty() {
            for ca in &cas {
                self.fetch(*ca).await;
            }
            let keyring = self.keyring.clone();
            if on_disk(move || keyring.follow(&cas)).await? {
                let trusted = self.credentials.trust(&self.keyring.trusted());
                trusted.map_err(|error| error_chain(&error))?;
            }
        }
        self.renew().await?;
        self.show_ends();
        Ok(())
    }

    /// Asks the others for the keys of a CA that are not here.
    async fn fetch(&self, ca: Fingerprint) {
        if self.keyring.share(ca).is_some() {
            return;
        }
        let answers = self.peers.ask_others(&CaRequest(ca.bytes()), ANSWER).await;
        for text in answers.answered.into_values() {
            let keyring = self.keyring.clone();
            match on_disk(move || keyring.keep(&text)).await {
                Ok(()) => return info!(%ca, "received the keys of the cluster's CA from another manager"),
                Err(why) => warn!(why, "cannot use the CA keys received from another manager"),
            }
        }
    }

    /// Makes this manager's certificate anew if it has to be, and shows it.
    async fn renew(&self) -> Result<(), String> {
        let hosts = self.settings.borrow().hosts();
        let (ca, dir, id) = (self.keyring.ca(), self.dir.clone(), self.id);
        let leaf = on_disk(move || Leaf::for_manager(&ca, &dir, id, &hosts)).await?;
        if leaf.fingerprint() == self.credentials.with_leaf(Leaf::fingerprint) {
            return Ok(());
        }
        info!("this manager is switching to a new certificate");
        self.credentials.show(leaf).map_err(|error| error_chain(&error))
    }

    fn show_ends(&self) {
        let ends = [
            ("manager", self.credentials.with_leaf(Leaf::not_after)),
            ("ca", self.keyring.ca().trust().not_after()),
        ];
        for (which, end) in ends {
            let since = end.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            gauge!(CERTIFICATE_END, "certificate" => which).set(since.as_secs_f64());
        }
    }
}
