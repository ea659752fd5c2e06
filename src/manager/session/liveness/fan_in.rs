//! Heartbeats on their way to the leader, and the leader's word that they count.
//!
//! The leader counts a digest first and has a quorum confirm it afterwards: only then is the digest
//! acknowledged. A new leader can only be elected after that round, and starts a full window. Of a start of a runner
//! that another one has followed, or that is fenced, no heartbeat is counted or acknowledged: the session may be with a
//! manager that has not heard of it yet, and the runner may be dead.
//!
//! With its word the leader gives the lease, by the windows that it judges by itself. So no manager that lags behind can
//! give a longer one.
//!
//! A word that comes late is as safe as one that comes at once, because a lease counts from the sending of its heartbeat. So
//! it is waited for as long as that leader leads and a round may take. Runners that hear nothing turn to other managers, and
//! their handshakes and entries would only add to what made the word late.

use std::{fmt, sync::Arc, time::Duration};

use metrics::{Counter, counter};
use tokio::time::timeout;

use super::heartbeats::DigestEntry;
use crate::{
    consensus::{Consensus, DEADLINE},
    control::liveness::{HeartbeatBatch, HeartbeatBatchAck},
    model::ManagerId,
    peers::{ConnectionKind, Peers, RequestError},
    telemetry::{DIGEST_BYTES, DIGESTS},
};

/// For the leader's quorum round, and the way there and back.
const ANSWER: Duration = DEADLINE.saturating_add(Duration::from_millis(100));

/// Counts a digest as heard now, on the leader.
pub type Count = Arc<dyn Fn(&HeartbeatBatch) + Send + Sync>;

/// Takes digests to whoever leads, and counts those of others while this manager does.
pub(in crate::session) struct FanIn {
    consensus: Consensus,
    peers: Peers,
    count: Count,
    digests: Counter,
    digest_bytes: Counter,
}

impl fmt::Debug for FanIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FanIn")
    }
}

impl FanIn {
    /// From here on digests of other managers are answered.
    pub(in crate::session) fn start(consensus: Consensus, peers: Peers, count: Count) -> Arc<Self> {
        let fan_in = Arc::new(Self {
            consensus,
            peers: peers.clone(),
            count,
            digests: counter!(DIGESTS),
            digest_bytes: counter!(DIGEST_BYTES),
        });
        peers.answer(
            ConnectionKind::FORWARD,
            &fan_in,
            |fan_in, _, digest: HeartbeatBatch| async move {
                fan_in.count(digest).await.map_err(|error| error.to_string())
            },
        );
        fan_in
    }

    /// Sends heartbeats to the leader. Once this returns well they count, but for those of the strangers it names.
    ///
    /// # Errors
    /// When no confirmed leader took them; they may have been counted all the same.
    pub(in crate::session) async fn send(
        &self,
        heartbeats: Vec<DigestEntry>,
    ) -> Result<HeartbeatBatchAck, RequestError> {
        let from = self.consensus.id();
        let mut status = self.consensus.watch_status();
        let Some(leader) = status.borrow().leader else {
            return Err(RequestError::NotSent("no leader is known".into()));
        };
        let deposed = async { drop(status.wait_for(|now| now.leader != Some(leader)).await) };
        tokio::select! {
            counted = self.send_to(leader, HeartbeatBatch { from, heartbeats }) => counted,
            () = deposed => Err(RequestError::Lost("another manager is now the leader".into())),
        }
    }

    async fn send_to(
        &self,
        leader: ManagerId,
        digest: HeartbeatBatch,
    ) -> Result<HeartbeatBatchAck, RequestError> {
        if leader == digest.from {
            return self.count(digest).await;
        }
        self.digests.increment(1);
        // One that can't be measured can't be sent either.
        if let Ok(size) = postcard::serialized_size(&digest) {
            self.digest_bytes.increment(size as u64);
        }
        self.peers.ask(leader, &digest, ANSWER).await
    }

    /// Fails unless this manager led all the while.
    async fn count(&self, mut digest: HeartbeatBatch) -> Result<HeartbeatBatchAck, RequestError> {
        // Before, windows that changed in another leader's time may not be applied here yet.
        let mut leadership = self.consensus.watch_leadership();
        let leads = timeout(ANSWER, leadership.wait_for(Option::is_some)).await;
        if !leads.is_ok_and(|leads| leads.is_ok()) {
            return Err(RequestError::NotSent("this manager is not the leader yet".into()));
        }
        // Where the windows change right now, the shorter lease holds for both.
        let before = self.lease();
        let mut strangers = digest.take_strangers(&self.consensus.objects());
        (self.count)(&digest);
        let lease = before.min(self.lease());
        let confirmed = self.consensus.confirm_leading().await;
        confirmed.map_err(|error| RequestError::Lost(error.to_string()))?;
        // Some may have become strangers meanwhile.
        strangers.extend(digest.take_strangers(&self.consensus.objects()));
        Ok(HeartbeatBatchAck { lease, strangers })
    }

    fn lease(&self) -> Duration {
        self.consensus.objects().liveness().windows.self_stop
    }
}
