//! The cluster's CAs, one after the other.

use crate::{
    command::ClusterCommand,
    model::{KeyFingerprint, session::RUNNER_LIFETIME, whole_millis},
    tests::*,
};

fn apply(bench: &mut StateFixture, command: ClusterCommand) -> Result {
    bench.apply(Command::Cluster(command))
}

fn trust(bench: &mut StateFixture, ca: u8, version: Revision) -> Result {
    let fingerprint = [ca; 32];
    apply(bench, ClusterCommand::TrustCa { fingerprint, version })
}

fn cas(bench: &StateFixture) -> Vec<u8> {
    let cas = &bench.state.authority().cas;
    cas.iter().map(|ca| ca.fingerprint[0]).collect()
}

fn ask(bench: &mut StateFixture) -> Result {
    let reason = "why".into();
    apply(bench, ClusterCommand::AskForCa { reason })
}

#[test]
fn a_ca_takes_over_once() {
    let mut bench = StateFixture::new();
    assert!(matches!(ask(&mut bench), Err(Rejection::Busy(_))));
    trust(&mut bench, 1, 0).unwrap();
    assert!(matches!(
        trust(&mut bench, 9, 0),
        Err(Rejection::Condition { .. })
    ));
    ask(&mut bench).unwrap();
    let version = bench.state.authority().version;
    // It is under way already.
    ask(&mut bench).unwrap();
    trust(&mut bench, 2, version).unwrap();
    assert_eq!(bench.state.authority().wanted, None);
    // Another leader had made one as well.
    assert!(trust(&mut bench, 3, version).is_err());
    assert_eq!(cas(&bench), [1, 2]);
}

fn drop_ended(bench: &mut StateFixture) -> Vec<u8> {
    let version = bench.state.authority().version;
    apply(bench, ClusterCommand::DropEndedCas { version }).unwrap();
    cas(bench)
}

#[test]
fn an_earlier_ca_counts_while_a_runner_has_a_certificate_of_it_that_has_not_ended() {
    let mut bench = StateFixture::with_containers(2);
    let certify = |bench: &mut StateFixture, id, ca| {
        let (id, key) = (ContainerId(id), KeyFingerprint([7; 32]));
        let pinned = ContainerCommand::PinRunner {
            id,
            key,
            ca: [ca; 32],
        };
        bench.container_command(pinned).unwrap();
        bench.state.runners_to_renew()
    };
    trust(&mut bench, 1, 0).unwrap();
    assert_eq!([certify(&mut bench, 1, 1), certify(&mut bench, 2, 1)], [0, 0]);
    let version = bench.state.authority().version;
    trust(&mut bench, 2, version).unwrap();
    assert_eq!(certify(&mut bench, 1, 2), 1);
    assert_eq!(drop_ended(&mut bench), [1, 2], "one has not got there yet");
    assert_eq!(certify(&mut bench, 2, 2), 0);
    assert_eq!(drop_ended(&mut bench), [2]);

    // One that is away does not keep it for ever. The clock of the bench goes by revisions.
    let version = bench.state.authority().version;
    trust(&mut bench, 3, version).unwrap();
    assert_eq!(drop_ended(&mut bench), [2, 3]);
    bench.revision += whole_millis(RUNNER_LIFETIME);
    assert_eq!(drop_ended(&mut bench), [3]);
}

/// A manager is removed while a CA is made that it was handed, too.
#[test]
fn a_removed_manager_knows_no_key_that_signs_afterwards() {
    let mut bench = StateFixture::new();
    trust(&mut bench, 1, 0).unwrap();
    ask(&mut bench).unwrap();
    let version = bench.state.authority().version;
    apply(&mut bench, ClusterCommand::RetireManager(3)).unwrap();
    assert!(trust(&mut bench, 2, version).is_err());
    let wanted = bench.state.authority().clone();
    assert_eq!(wanted.wanted.as_deref(), Some("manager 3 was removed"));
    // Removing it again finishes what was left half-way, and needs no further one.
    apply(&mut bench, ClusterCommand::RetireManager(3)).unwrap();
    assert_eq!(*bench.state.authority(), wanted);
    trust(&mut bench, 2, wanted.version).unwrap();
    apply(&mut bench, ClusterCommand::RetireManager(3)).unwrap();
    assert_eq!(bench.state.authority().wanted, None);
}

#[test]
fn not_more_than_a_few_cas_count_at_a_time() {
    let mut bench = StateFixture::new();
    for ca in 1..=14 {
        let version = bench.state.authority().version;
        trust(&mut bench, ca, version).unwrap();
    }
    let kept: Vec<_> = (3..=14).collect();
    assert_eq!(cas(&bench), kept);
    assert!(matches!(ask(&mut bench), Err(Rejection::Busy(_))));
    apply(&mut bench, ClusterCommand::RetireManager(3)).unwrap();
    assert!(bench.state.authority().wanted.is_some(), "that can't wait");
}
