//! Tests of changes to the heartbeat timeouts.

use std::time::Duration;

use crate::{
    command::ClusterCommand,
    model::{Liveness, LivenessTimeouts, Revision},
    tests::*,
};

fn windows(self_stop: u64, fence: u64) -> LivenessTimeouts {
    LivenessTimeouts {
        self_stop: Duration::from_secs(self_stop),
        fence: Duration::from_secs(fence),
        ..LivenessTimeouts::default()
    }
}

impl StateFixture {
    fn set(&mut self, windows: LivenessTimeouts, condition: Precondition) -> Result {
        self.apply(Command::Cluster(ClusterCommand::SetWindows {
            windows,
            condition,
        }))
    }

    fn drop_earlier(&mut self, term: u64, version: Revision) -> Result {
        self.apply(Command::Cluster(ClusterCommand::DropEarlierFence {
            term,
            version,
        }))
    }

    fn judged_by(&self) -> (u64, u64) {
        let liveness = self.state.liveness();
        (
            liveness.windows.self_stop.as_secs(),
            liveness.in_force().fence.as_secs(),
        )
    }
}

#[test]
fn windows_grow_at_once_and_shrink_when_the_leases_of_before_have_ended() {
    let mut bench = StateFixture::default();
    assert_eq!(
        (*bench.state.liveness(), bench.judged_by()),
        (Liveness::default(), (8, 10))
    );
    bench.set(windows(20, 30), Precondition::Any).unwrap();
    assert_eq!(bench.judged_by(), (20, 30));
    // New leases are short at once; nobody is fenced earlier than before.
    bench.set(windows(8, 10), Precondition::Any).unwrap();
    assert_eq!(bench.judged_by(), (8, 30));
    // Nor by another change meanwhile.
    bench.set(windows(12, 15), Precondition::Any).unwrap();
    assert_eq!(bench.judged_by(), (12, 30));
    let version = bench.state.liveness().version;
    for (term, version) in [(TERM - 1, version), (TERM, version - 1)] {
        assert!(matches!(
            bench.drop_earlier(term, version),
            Err(Rejection::Busy(_))
        ));
    }
    bench.drop_earlier(TERM, version).unwrap();
    assert_eq!(bench.judged_by(), (12, 15));
}

#[test]
fn windows_that_could_let_an_agent_run_twice_are_refused() {
    let mut bench = StateFixture::default();
    let refused = bench.set(windows(20, 22), Precondition::Any);
    assert!(matches!(refused, Err(Rejection::Refused(why)) if why.contains("liveness.fence")));
    let stale = bench.set(windows(20, 30), Precondition::Version(vec![7]));
    assert_eq!(stale, Err(Rejection::Condition { current: Some(0) }));
    assert_eq!(bench.judged_by(), (8, 10));
}
