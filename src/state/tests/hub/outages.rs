//! A failure of the cluster costs no delivery attempt.

use serde_json::json;

use crate::{
    model::{ContainerState, hub::DeadReason},
    state::{bench::StateBench, tests::hub_bench::*},
};

#[test]
fn a_deadline_that_an_outage_affects_costs_no_attempt() {
    let outages: [fn(&mut StateBench); 3] = [
        |bench| bench.elections += 1,
        |bench| bench.revision += 60_000,
        |bench| drop(bench.judge(2, ContainerState::Suspect, false).unwrap()),
    ];
    for outage in outages {
        for (version, expected) in [(1, ""), (2, "a*")] {
            let mut bench = StateBench::with_hub(&[2], json!({"mailbox": {"max_attempts": 1}}));
            bench.state.cluster_version = version;
            let receiver = bench.process(2, 1);
            bench.mail("a2", ["a"]);
            assert_eq!(bench.take(&receiver, 1), "a");
            bench.through_snapshot();
            outage(&mut bench);
            bench.tick_after(30);
            assert_eq!(bench.take(&receiver, 1), expected);
        }
    }
}

#[test]
fn an_election_before_the_delivery_excuses_nothing() {
    let mut bench = StateBench::with_hub(&[2], json!({"mailbox": {"max_attempts": 1}}));
    bench.mail("a2", ["a"]);
    bench.elections += 1;
    assert_eq!(bench.take(&bench.process(2, 1), 1), "a");
    bench.tick_after(30);
    assert_eq!(bench.dead(), [("a", DeadReason::Attempts)]);
}
