//! Managers' ids.

use crate::{
    command::ClusterCommand,
    model::{KeyFingerprint, ManagerPin},
    tests::*,
};

fn join(bench: &mut StateFixture, incarnation: u64) -> u64 {
    let allocate = ClusterCommand::AllocateManager {
        token: JoinTokenId(2),
        incarnation,
    };
    match bench.apply(Command::Cluster(allocate)) {
        Ok(Outcome::ManagerAllocated(id)) => id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_id_of_a_manager_is_never_given_again() {
    let mut bench = StateFixture::new();
    let token = JoinToken {
        id: JoinTokenId(2),
        role: JoinRole::Manager,
        hash: [0; 32],
        expires_at: None,
        uses_left: None,
        labels: Default::default(),
        bounds: Default::default(),
        version: 0,
    };
    let create = Command::Cluster(ClusterCommand::CreateJoinToken(token));
    bench.apply(create.clone()).unwrap();
    let (first, second) = (join(&mut bench, 11), join(&mut bench, 12));
    assert!(bench.state.may_join(first, 11) && !bench.state.may_join(first, 12));
    for gone in [first, second] {
        let retire = Command::Cluster(ClusterCommand::RetireManager(gone));
        bench.apply(retire).unwrap();
    }
    assert!(!bench.state.may_join(first, 11));
    bench.apply(create).unwrap();
    let third = join(&mut bench, 13);
    assert!(third > second && second > first, "{first}, {second}, {third}");
}

#[test]
fn a_manager_is_known_by_the_key_it_told_last_and_a_removed_one_tells_none() {
    let mut bench = StateFixture::new();
    let mut pin = |key| {
        let pinned = ClusterCommand::PinManager {
            id: 3,
            key: KeyFingerprint([key; 32]),
        };
        let decision = bench.apply(Command::Cluster(pinned));
        (decision.is_ok(), bench.state.manager_pin(3))
    };
    let known = |key, retired| ManagerPin {
        key: Some(KeyFingerprint([key; 32])),
        retired,
    };
    assert_eq!(pin(1), (true, known(1, false)));
    assert_eq!(pin(2), (true, known(2, false)));
    let retire = Command::Cluster(ClusterCommand::RetireManager(3));
    bench.apply(retire).unwrap();
    assert_eq!(bench.state.manager_pin(3), known(2, true));
    let late = ClusterCommand::PinManager {
        id: 3,
        key: KeyFingerprint([3; 32]),
    };
    assert!(matches!(
        bench.apply(Command::Cluster(late)),
        Err(Rejection::Refused(_))
    ));
    assert_eq!(bench.state.manager_pin(3), known(2, true));
}

#[test]
fn the_key_of_a_manager_is_nobody_else_s() {
    let mut bench = StateFixture::new();
    let mut pin = |id, key| {
        let key = KeyFingerprint([key; 32]);
        let pinned = bench.apply(Command::Cluster(ClusterCommand::PinManager { id, key }));
        pinned.is_ok()
    };
    assert!(pin(3, 1) && pin(4, 2) && !pin(5, 1));
    let retire = Command::Cluster(ClusterCommand::RetireManager(3));
    bench.apply(retire).unwrap();
    let (id, key) = (5, KeyFingerprint([1; 32]));
    let late = bench.apply(Command::Cluster(ClusterCommand::PinManager { id, key }));
    assert!(
        matches!(late, Err(Rejection::Refused(_))),
        "it was removed with its key"
    );
}

/// It had them on its disk, or had seen them, and let a runner of its own in.
#[test]
fn join_tokens_end_with_the_manager_that_may_know_them() {
    let mut bench = StateFixture::new();
    let retire = || Command::Cluster(ClusterCommand::RetireManager(3));
    bench.apply(retire()).unwrap();
    assert!(matches!(bench.enroll(2, "c2", None), Err(Rejection::Refused(_))));
    // A later one is not touched when that is done again.
    let token = crate::tests::property::commands::token(None);
    bench
        .apply(Command::Cluster(ClusterCommand::CreateJoinToken(token)))
        .unwrap();
    bench.apply(retire()).unwrap();
    bench.enroll(2, "c2", None).unwrap();
}
