//! Lets the verification of a runner's container outlive the request that started it.
//!
//! A join request waits only a few seconds, which a busy engine may never meet. The runner retries with the same proof, and that
//! request takes over the verification or its result.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::future::BoxFuture;
use tokio::{sync::watch, time::Instant};

use super::proof::{PROOF_LIMIT, ProofError};
use crate::{Endpoint, model::session::EngineProof, task::spawn_boxed};

/// The most pending verifications, in total and for one container. A further one ends with its request.
const MAX_PENDING: usize = 256;
const MAX_PER_CONTAINER: usize = 2;

/// How long after the time limit a result can still be collected.
const RETENTION: Duration = Duration::from_secs(30);

type Verdict = Result<(), ProofError>;

/// A runner's claim to be in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub endpoint: Endpoint,
    pub container: String,
    pub proof: EngineProof,
}

struct Pending {
    claim: Claim,
    began: Instant,
    verdict: watch::Receiver<Option<Verdict>>,
}

/// The verifications whose results have not been collected.
#[derive(Default)]
pub(crate) struct PendingProofs(Mutex<Vec<Pending>>);

/// The proofs are secret.
impl std::fmt::Debug for PendingProofs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PendingProofs")
    }
}

impl PendingProofs {
    /// Runs `verification`, unless one of the same claim is pending.
    pub(super) async fn run(&self, claim: &Claim, verification: BoxFuture<'static, Verdict>) -> Verdict {
        let mut receiver = match self.detach(claim, verification) {
            Ok(receiver) => receiver,
            Err(verification) => return verification.await,
        };
        let verdict = receiver
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|one| (*one).clone());
        self.lock().retain(|one| !one.verdict.same_channel(&receiver));
        verdict.unwrap_or_else(|| Err(ProofError::Unknown("the verification was interrupted".into())))
    }

    /// Returns the verification itself if there is no room for it.
    fn detach(
        &self,
        claim: &Claim,
        verification: BoxFuture<'static, Verdict>,
    ) -> Result<watch::Receiver<Option<Verdict>>, BoxFuture<'static, Verdict>> {
        let mut all = self.lock();
        all.retain(|one| one.began.elapsed() < PROOF_LIMIT + RETENTION);
        if let Some(same) = all.iter().find(|one| one.claim == *claim) {
            return Ok(same.verdict.clone());
        }
        let rivals = all
            .iter()
            .filter(|one| one.claim.container == claim.container)
            .count();
        if all.len() >= MAX_PENDING || rivals >= MAX_PER_CONTAINER {
            return Err(verification);
        }
        let (sender, verdict) = watch::channel(None);
        spawn_boxed(async move {
            sender.send_replace(Some(verification.await));
        });
        all.push(Pending {
            claim: claim.clone(),
            began: Instant::now(),
            verdict: verdict.clone(),
        });
        Ok(verdict)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Pending>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_retry_with_the_same_proof_collects_a_slow_verification() {
        let pending = PendingProofs::default();
        let is_verified = async |nonce: u8| {
            let claim = Claim {
                endpoint: Endpoint::new("unix:///nowhere".parse().unwrap(), "/nowhere".into()),
                container: "ab12".into(),
                proof: EngineProof {
                    dir: "/data".into(),
                    nonce: [nonce; 32],
                },
            };
            let slow = sleep(Duration::from_secs(5)).map(Ok).boxed();
            timeout(Duration::from_secs(3), pending.run(&claim, slow)).await == Ok(Ok(()))
        };
        // The third proof exceeds the container's limit.
        for nonce in [1, 2, 3, 3] {
            assert!(!is_verified(nonce).await, "{nonce}");
        }
        assert!(is_verified(1).await);
        assert!(!is_verified(1).await, "a result is used once");
        sleep(PROOF_LIMIT + RETENTION).await;
        assert!(!is_verified(2).await, "a result expires");
    }
}
