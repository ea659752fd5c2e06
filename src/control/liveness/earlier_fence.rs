//! Waits for the leases that were given under longer windows than the present ones.
//!
//! The leader that sees a change gives no longer leases from then on. So all of before have ended once the earlier
//! `fence` has passed on its clock. Another leader can't know when that began, and waits for all of it again.

use tokio::{task::JoinSet, time::Instant};

use crate::{
    StateHandle,
    command::{ClusterCommand, Command, ControllerKind},
    model::{Liveness, Revision},
    task::SpawnBoxed,
};

/// What the leader remembers between its looks.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    /// Which change it waits for, and since when.
    change: Option<(Revision, Instant)>,
    proposing: JoinSet<()>,
}

impl Waiting {
    /// Proposes the end of the earlier fence once that is due.
    pub(crate) fn look<R: StateHandle>(&mut self, replica: &R, liveness: &Liveness, term: u64) {
        while self.proposing.try_join_next().is_some() {}
        // Not a clock that was read before this state.
        let due = self.due(liveness, term, Instant::now());
        if let Some(change) = due.filter(|_| self.proposing.is_empty()) {
            self.proposing.spawn_boxed(propose(replica.clone(), change));
        }
    }

    fn due(&mut self, liveness: &Liveness, term: u64, now: Instant) -> Option<ClusterCommand> {
        let earlier = liveness.earlier_fence?;
        let version = liveness.version;
        let known = self.change.filter(|(change, _)| *change == version);
        let (_, since) = *self.change.insert(known.unwrap_or((version, now)));
        let over = now.saturating_duration_since(since) >= earlier;
        over.then_some(ClusterCommand::DropEarlierFence { term, version })
    }
}

/// What fails is proposed anew after the next look.
async fn propose<R: StateHandle>(replica: R, change: ClusterCommand) {
    match replica
        .propose(ControllerKind::Liveness, Command::Cluster(change))
        .await
    {
        Ok(reply) if reply.result.is_ok() => {
            tracing::info!(
                "leases granted under longer liveness timeouts have expired; only the current timeouts apply"
            );
        }
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(%error, "the expiry of the previous liveness timeouts was not confirmed")
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::{
        command::Precondition,
        fixture::{SingleNode, TERM},
        model::LivenessTimeouts,
    };

    fn set(alone: &SingleNode, self_stop: u64) {
        let windows = LivenessTimeouts {
            self_stop: Duration::from_secs(self_stop),
            fence: Duration::from_secs(self_stop) * 5 / 4,
            lost: Duration::from_secs(4),
            ..LivenessTimeouts::default()
        };
        let condition = Precondition::Any;
        let set = ClusterCommand::SetWindows { windows, condition };
        alone.apply(Command::Cluster(set)).result.unwrap();
    }

    #[test]
    fn it_waits_for_all_of_the_earlier_fence_and_anew_under_another_leader() {
        let alone = SingleNode::new();
        set(&alone, 24);
        set(&alone, 8);
        let liveness = *alone.state().liveness();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut waiting = Waiting::default();
        assert_eq!(waiting.due(&liveness, TERM, at(0)), None);
        assert_eq!(waiting.due(&liveness, TERM, at(29)), None);
        let mut another = Waiting::default();
        assert_eq!(another.due(&liveness, TERM, at(29)), None);
        assert_eq!(another.due(&liveness, TERM, at(58)), None);
        let change = waiting.due(&liveness, TERM, at(30)).unwrap();
        alone.apply(Command::Cluster(change)).result.unwrap();
        assert_eq!(alone.state().liveness().earlier_fence, None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]

        /// One runner, whose heartbeats are counted at once, and a leader that may change at each step.
        #[test]
        fn nobody_is_fenced_within_a_lease_however_the_windows_change(
            steps in proptest::collection::vec((0..6_u8, 0..40_u64, 4..40_u64), 1..80),
        ) {
            let alone = SingleNode::new();
            let mut waiting = Waiting::default();
            let mut now = Instant::now();
            let (mut heard, mut lease) = (now, now);
            for (deed, seconds, self_stop) in steps {
                now += Duration::from_secs(seconds);
                if let Some(change) = waiting.due(alone.state().liveness(), TERM, now) {
                    alone.apply(Command::Cluster(change)).result.unwrap();
                }
                let fence = alone.state().liveness().in_force().fence;
                prop_assert!(now - heard < fence || now >= lease, "fenced after {:?} of silence", now - heard);
                match deed {
                    0 | 1 => set(&alone, self_stop),
                    2 => waiting = Waiting::default(),
                    _ => {
                        heard = now;
                        lease = lease.max(now + alone.state().liveness().windows.self_stop);
                    }
                }
            }
        }
    }
}
