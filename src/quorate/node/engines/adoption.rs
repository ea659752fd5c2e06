//! Builds the adopter from the effective settings (the binary, join tokens and the managers' addresses), and follows their changes.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use quorate_runtime::interfaces;
use tokio::{sync::watch, time::sleep};

use crate::{
    config::AdoptionConfig,
    consensus::Consensus,
    control::{
        CurrentAdopter,
        adopt::{Adopter, Program, Ticket},
    },
    model::{JoinTokenId, error_chain},
    node::{NodeError, base::Base},
    security::{JoinToken, Keyring},
    task::spawn_boxed,
};

/// This program, also when its file was replaced by a newer one.
const THIS: &str = "/proc/self/exe";

/// The time between two attempts to open an unusable binary.
const RETRY: Duration = Duration::from_secs(5);

impl Base {
    /// Keeps the adopter up to date until the shutdown. An unusable binary disables adoption, and is reported in the cluster's health.
    pub(in crate::node) fn follow_adoption(&self) -> CurrentAdopter {
        let (consensus, keyring) = (self.consensus.clone(), self.identity.keyring.clone());
        let (local, mut settings) = (self.local.clone(), self.settings.clone());
        let build = move |config: &AdoptionConfig| {
            let opened = program(config).map_err(|error| error_chain(&error));
            let problem = opened.as_ref().err().cloned();
            if local.adoption_problem.send_replace(problem.clone()) != problem
                && let Some(problem) = problem
            {
                tracing::warn!("adoption is not available: {problem}");
            }
            let program = opened.ok().flatten();
            local
                .runner_architecture
                .send_replace(program.as_ref().map(Program::machine));
            Some(Arc::new(adopter(config, program?, &consensus, &keyring)))
        };
        let mut config = settings.borrow_and_update().adoption.clone();
        let (sender, current) = watch::channel(build(&config));
        let follow = async move {
            loop {
                let has_failed = config.enabled && sender.borrow().is_none();
                tokio::select! {
                    Ok(()) = settings.changed() => {}
                    () = sleep(RETRY), if has_failed => {}
                    else => return,
                }
                let latest = settings.borrow_and_update().adoption.clone();
                if latest != config || has_failed {
                    config = latest;
                    let adopter = build(&config);
                    // A new value interrupts the creation of containers.
                    if adopter.is_some() || sender.borrow().is_some() {
                        sender.send_replace(adopter);
                    }
                }
            }
        };
        spawn_boxed(self.shutdown.clone().run_until_cancelled_owned(follow));
        current
    }
}

/// The program that is brought into containers; `None` when none is to be.
///
/// # Errors
/// `Adoption` when it can't run there.
pub(in crate::node) fn program(config: &AdoptionConfig) -> Result<Option<Program>, NodeError> {
    if !config.enabled {
        return Ok(None);
    }
    let path = config.binary.clone().unwrap_or_else(|| PathBuf::from(THIS));
    match Program::open(&path) {
        Ok(program) => Ok(Some(program)),
        Err(source) => Err(NodeError::Adoption { path, source }),
    }
}

/// This manager's session address on its own network, if it advertises that of a NAT router, which may not loop back.
fn private_address(consensus: &Consensus) -> Option<String> {
    let status = consensus.status();
    let advertised: SocketAddr = status.managers.get(&status.id)?.info.session.parse().ok()?;
    if interfaces::is_local(advertised.ip()) {
        return None;
    }
    Some(SocketAddr::new(interfaces::default_address()?.ip, advertised.port()).to_string())
}

/// Brings `program` in as configured.
fn adopter(
    config: &AdoptionConfig,
    program: Program,
    consensus: &Consensus,
    keyring: &Arc<Keyring>,
) -> Adopter {
    let configured: Vec<_> = config.managers.iter().map(ToString::to_string).collect();
    let (consensus, keyring) = (consensus.clone(), keyring.clone());
    let managers = move || {
        if !configured.is_empty() {
            return configured.clone();
        }
        let mut addresses = consensus.session_addresses();
        addresses.extend(private_address(&consensus));
        addresses
    };
    let ticket = move || {
        let token = JoinToken::generate(keyring.ca().fingerprint()).ok()?;
        Some(Ticket {
            id: JoinTokenId(token.id()),
            hash: token.hash(),
            text: token.to_string(),
        })
    };
    Adopter {
        program: Arc::new(program),
        selector: config.selector.clone(),
        grace: config.grace,
        at_once: usize::try_from(config.at_once).unwrap_or(usize::MAX),
        plain_tcp: config.plain_tcp,
        managers: Box::new(managers),
        ticket: Box::new(ticket),
    }
}
