//! Replaces the cluster's CA and keys while this manager leads: when an administrator asks for it, after a manager was
//! removed, which has them, and a year before the CA ends.
//!
//! 1. **The new CA is made here**, signed by the one before, and its keys are handed to the other managers. Where this
//!    leader falls, the next one makes another; what was handed is left over and forgotten.
//! 2. **The state names it**, once a quorum keeps its keys: so they are not lost with any minority. Whoever wanted a
//!    change meanwhile, or took the lead, refuses this one by the version. From here on each manager follows by itself
//!    (`authority`), late ones when they are back; runners are asked to renew by the manager that holds their session.
//!    Whoever still trusts the CA before trusts the new one, because the old one has signed it.
//! 3. **Secrets are sealed again** with the new key. One that was put meanwhile refuses that by its version.
//! 4. **An earlier one is dropped** when no secret needs it and all runners have certificates of a later one. Of those that are away nobody waits
//!    for longer than their certificates last.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::sleep;
use tracing::{debug, info, warn};

use super::authority::{KeepCa, on_disk};
use crate::{
    command::{ClusterCommand, Command, ControllerKind, Principal, SecretCommand},
    consensus::Consensus,
    model::{Authority, ManagerId, Revision, Secret, error_chain},
    node::base::Base,
    peers::Peers,
    security::{Fingerprint, Keyring},
};

/// How often a leader looks whether there is something to do.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A CA that lasts no longer is replaced: it has signed those that clients have to know later.
const LAST_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// For each manager to keep the keys, a connection and its disk included.
const KEEP: Duration = Duration::from_secs(5);

/// Secrets that are sealed again at each look.
const RESEALED: usize = 128;

/// What is to be done next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Another one is to take over.
    Replace,
    /// The last one ends in a while.
    Want,
    /// Some are not needed any more.
    DropEnded,
}

/// `ended` is how many of the first CAs are needed no more, and `left` how long the last one lasts.
fn next(authority: &Authority, ended: usize, left: Duration) -> Option<Step> {
    if authority.wanted.is_some() {
        return Some(Step::Replace);
    }
    if left < LAST_YEAR {
        return Some(Step::Want);
    }
    (ended > 0).then_some(Step::DropEnded)
}

struct Rotation {
    consensus: Consensus,
    peers: Peers,
    keyring: Arc<Keyring>,
    /// The one that was made last, and for which version.
    made: Option<(Revision, Fingerprint, String)>,
}

impl Base {
    /// Replaces the CA when it has to be, for as long as this manager runs.
    pub fn rotate_authority(&self) -> impl Future<Output = ()> + use<> {
        let mut rotation = Rotation {
            consensus: self.consensus.clone(),
            peers: self.peers.clone(),
            keyring: self.identity.keyring.clone(),
            made: None,
        };
        let end = self.shutdown.clone();
        async move {
            end.run_until_cancelled(rotation.run()).await;
        }
    }
}

impl Rotation {
    async fn run(&mut self) {
        let mut leadership = self.consensus.watch_leadership();
        while leadership.wait_for(Option::is_some).await.is_ok() {
            if let Err(why) = self.step().await {
                debug!(
                    why,
                    "the rotation of the cluster's CA is not complete yet; retrying"
                );
            }
            self.reseal().await;
            sleep(LOOK_EVERY).await;
        }
    }

    /// Seals some of the secrets with the latest key that do not have it yet.
    async fn reseal(&self) {
        let (state, key) = (
            Arc::clone(&self.consensus.objects()),
            self.keyring.ca().fingerprint().bytes(),
        );
        let of_users = state.secrets(None).map(|secret| (secret, false));
        let stale = of_users
            .chain(state.system_secrets().map(|secret| (secret, true)))
            .filter(|(secret, _)| !state.has_latest_key(secret) && secret.sealed.key != key);
        let stale: Vec<_> = stale.take(RESEALED).collect();
        let mut resealing = Vec::new();
        for (secret, is_system) in stale {
            resealing.push(self.reseal_one(secret, is_system));
        }
        for done in futures::future::join_all(resealing).await {
            if let Err(why) = done {
                warn!(why, "a secret is not encrypted with the latest key yet; retrying");
            }
        }
    }

    async fn reseal_one(&self, secret: &Secret, is_system: bool) -> Result<(), String> {
        let Secret { name, version, .. } = secret.clone();
        let value = self.keyring.unseal(&name, &secret.sealed);
        let sealed = value
            .and_then(|value| self.keyring.seal(&name, &value))
            .map_err(|error| error_chain(&error))?;
        let command = match is_system {
            true => Command::Cluster(ClusterCommand::ResealSystemSecret {
                name,
                version,
                sealed,
            }),
            false => Command::Secret(SecretCommand::Reseal {
                name,
                version,
                sealed,
            }),
        };
        let reply = self
            .consensus
            .propose(Principal::Loop(ControllerKind::Authority), None, command)
            .await;
        // One that is rejected was put or deleted meanwhile.
        reply.map(drop).map_err(|error| error.to_string())
    }

    async fn step(&mut self) -> Result<(), String> {
        let (authority, ended) = {
            let state = self.consensus.objects();
            (state.authority().clone(), state.ended_cas())
        };
        let ca = self.keyring.ca();
        let left = ca.trust().not_after().duration_since(SystemTime::now());
        let Some(step) = next(&authority, ended, left.unwrap_or_default()) else {
            return Ok(());
        };
        let Authority { cas, version, .. } = authority;
        let signs = ca.fingerprint();
        if cas.last().is_some_and(|last| last.fingerprint != signs.bytes()) {
            return Err("this manager does not have the keys of the latest CA yet".into());
        }
        match step {
            Step::Replace => self.replace(version).await,
            Step::Want => {
                let reason = "the last one ends within a year".to_owned();
                self.propose(ClusterCommand::AskForCa { reason }).await
            }
            Step::DropEnded => self.propose(ClusterCommand::DropEndedCas { version }).await,
        }
    }

    async fn replace(&mut self, version: Revision) -> Result<(), String> {
        let made = self.made.take().filter(|(of, ..)| *of == version);
        let (ca, text) = match made {
            Some((_, ca, text)) => (ca, text),
            None => self.keyring.successor().map_err(|error| error_chain(&error))?,
        };
        self.made = Some((version, ca, text.clone()));
        let (keyring, kept) = (self.keyring.clone(), text.clone());
        on_disk(move || keyring.keep(&kept)).await?;
        // One that is being removed must not have them.
        let stays = |id: &ManagerId| !self.consensus.objects().manager_pin(*id).retired;
        let others: Vec<_> = self.peers.others().into_keys().filter(stays).collect();
        let answers = self.peers.ask_each(others, &KeepCa(text), KEEP).await;
        let mut have: BTreeSet<_> = answers.answered.into_keys().collect();
        have.insert(self.consensus.id());
        let managers = self.consensus.status().managers.into_values();
        let voters: BTreeSet<_> = managers.filter(|manager| manager.voter).map(|m| m.id).collect();
        if have.intersection(&voters).count() * 2 <= voters.len() {
            return Err(format!(
                "of the voters {voters:?}, only {have:?} have stored the keys of the new CA"
            ));
        }
        self.trust(ca, version).await?;
        info!(%ca, "the cluster has a new CA");
        Ok(())
    }

    async fn trust(&self, ca: Fingerprint, version: Revision) -> Result<(), String> {
        let fingerprint = ca.bytes();
        self.propose(ClusterCommand::TrustCa { fingerprint, version })
            .await
    }

    async fn propose(&self, command: ClusterCommand) -> Result<(), String> {
        let by = Principal::Loop(ControllerKind::Authority);
        let reply = self.consensus.propose(by, None, Command::Cluster(command)).await;
        let reply = reply.map_err(|error| error.to_string())?;
        // The next look must not find what was there before.
        let applied = self
            .consensus
            .at_least(reply.revision, tokio::time::Instant::now() + KEEP);
        applied.await.map_err(|error| error.to_string())?;
        reply.result.map(drop).map_err(|rejection| rejection.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::TrustedCa;

    #[test]
    fn each_step_follows_from_the_state() {
        let with = |cas: usize, is_wanted: bool| Authority {
            cas: vec![TrustedCa::default(); cas],
            wanted: is_wanted.then(|| "why".into()),
            version: 1,
        };
        for (authority, ended, left, expected) in [
            (with(1, false), 0, 2, None),
            (with(1, false), 0, 0, Some(Step::Want)),
            (with(1, true), 0, 2, Some(Step::Replace)),
            (with(1, true), 0, 0, Some(Step::Replace)),
            (with(2, false), 0, 2, None),
            (with(2, false), 1, 2, Some(Step::DropEnded)),
            (with(2, true), 1, 2, Some(Step::Replace)),
        ] {
            let next = next(&authority, ended, left * LAST_YEAR);
            assert_eq!(next, expected, "{authority:?}, {left} years left");
        }
    }
}
