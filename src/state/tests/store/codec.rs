//! What goes into the log, into snapshots and over the wire comes back as it was.

use std::{collections::BTreeSet, fmt::Debug};

use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    command::{
        CheckpointCommand, ClusterCommand, ConfigCommand, DiscoveryCommand, EmergencyCommand, HubCommand,
        HubOp, MigrationCommand, PoolCommand, SecretCommand,
    },
    model::{
        Checkpoint, EmergencyStopId, MigrationId, ObjectKind, PoolId, ScanId, TokenId, hub::Disposition,
    },
    tests::{property::commands::proposal, *},
};

fn comes_back<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let bytes = postcard::to_vec(value).unwrap();
    let (back, rest): (T, _) = postcard::take_from_bytes(&bytes).unwrap();
    assert_eq!(&back, value);
    assert!(rest.is_empty(), "{value:?}");
    // Cut short it is never taken for something else.
    for length in 0..bytes.len() {
        assert!(postcard::from_bytes::<T>(&bytes[..length]).is_err(), "{value:?}");
    }
}

/// Every kind of command; a new one does not compile until it stands here, and then has to be generated.
pub(super) const COMMANDS: usize = 93;

pub(in crate::tests) fn number(command: &Command) -> usize {
    use {
        AgentCommand as A, CheckpointCommand as K, ClusterCommand as U, ConfigCommand as G,
        ContainerCommand as C, DiscoveryCommand as D, EngineCommand as E, MigrationCommand as M,
        PoolCommand as P,
    };
    match command {
        Command::Cluster(U::Bootstrap { .. }) => 0,
        Command::Cluster(U::AllocateManager { .. }) => 1,
        Command::Cluster(U::RetireManager(_)) => 2,
        Command::Cluster(U::CreateToken(_)) => 3,
        Command::Cluster(U::RevokeToken(_)) => 4,
        Command::Cluster(U::CreateJoinToken(_)) => 5,
        Command::Cluster(U::RevokeJoinToken(_)) => 6,
        Command::Config(G::Put { .. }) => 7,
        Command::Config(G::Delete { .. }) => 8,
        Command::Container(C::Enroll { .. }) => 9,
        Command::Container(C::Register { .. }) => 10,
        Command::Container(C::Connect { .. }) => 11,
        Command::Container(C::Judge { .. }) => 12,
        Command::Container(C::Leave { .. }) => 13,
        Command::Container(C::Observe { .. }) => 14,
        Command::Container(C::Remove { .. }) => 15,
        Command::Agent(A::Deploy { .. }) => 16,
        Command::Agent(A::SetDesired { .. }) => 17,
        Command::Agent(A::Place(_)) => 18,
        Command::Agent(A::Report { .. }) => 19,
        Command::Engine(E::Add { .. }) => 20,
        Command::Engine(E::Remove { .. }) => 21,
        Command::Engine(E::SetState { .. }) => 22,
        Command::Cluster(U::OpenBreaker { .. }) => 23,
        Command::Cluster(U::CloseBreaker { .. }) => 24,
        Command::Cluster(U::LiftBreaker { .. }) => 25,
        Command::Container(C::Cordon { .. }) => 26,
        Command::Container(C::Uncordon { .. }) => 27,
        Command::Container(C::Assess { .. }) => 28,
        Command::Container(C::Approve { .. }) => 29,
        Command::Discovery(D::Scan { .. }) => 30,
        Command::Discovery(D::Progress { .. }) => 31,
        Command::Discovery(D::End { .. }) => 32,
        Command::Discovery(D::Cancel { .. }) => 33,
        Command::Container(C::Adopt { .. }) => 34,
        Command::Cluster(U::Finalize { .. }) => 35,
        Command::Cluster(U::SetWindows { .. }) => 36,
        Command::Cluster(U::DropEarlierFence { .. }) => 37,
        Command::Container(C::Expose { .. }) => 38,
        Command::Container(C::Label { .. }) => 39,
        Command::Container(C::Forget { .. }) => 40,
        Command::Engine(E::Identify { .. }) => 41,
        Command::Engine(E::AddSocket { .. }) => 42,
        // Not generated: its encoding is tested in `plan/worker_tests.rs`.
        Command::Engine(E::Offer { .. }) => COMMANDS,
        Command::Container(C::Locate { .. }) => 43,
        Command::Container(C::Limit { .. }) => 44,
        Command::Cluster(U::NoteRequest { .. }) => 45,
        Command::Container(C::CutOff { .. }) => 46,
        Command::Cluster(U::PinManager { .. }) => 47,
        Command::Cluster(U::AskForCa { .. }) => 48,
        Command::Cluster(U::TrustCa { .. }) => 49,
        Command::Cluster(U::DropEndedCas { .. }) => 50,
        Command::Container(C::PinRunner { .. }) => 51,
        Command::Container(C::Quarantine { .. }) => 52,
        Command::Agent(A::Change { .. }) => 53,
        Command::Agent(A::Advance(_)) => 54,
        Command::Agent(A::Preempt(_)) => 55,
        Command::Agent(A::Unschedulable { .. }) => 56,
        Command::Agent(A::Emergency(EmergencyCommand::Stop { .. })) => 91,
        Command::Agent(A::Emergency(EmergencyCommand::Resume { .. })) => 92,
        // Not generated: its encoding is tested in `agents/runs.rs`.
        Command::Agent(A::Run(_)) => COMMANDS,
        // Its encoding is tested in `hub/sleep.rs`.
        Command::Agent(A::Sleep(_)) => COMMANDS,
        Command::Secret(SecretCommand::Put { .. }) => 57,
        Command::Secret(SecretCommand::Delete { .. }) => 58,
        Command::Secret(SecretCommand::Reseal { .. }) => 59,
        Command::Checkpoint(K::Put { .. }) => 60,
        Command::Checkpoint(K::Remove { .. }) => 61,
        Command::Checkpoint(K::Collect { .. }) => 62,
        // Not generated: its encoding is tested in `checkpoints.rs`.
        Command::Checkpoint(K::RecordLosses { .. }) => COMMANDS,
        // Not generated: their encoding is tested in `bundles.rs` and `chunks.rs`.
        Command::Bundle(_) | Command::Checkpoint(K::StageChunks { .. } | K::PutDirectory { .. }) => COMMANDS,
        // Not generated: their encoding is tested in `checkpoints/saves.rs`.
        Command::Checkpoint(
            K::Save(_) | K::StageArchive { .. } | K::PutArchive { .. } | K::Restore { .. },
        ) => COMMANDS,
        Command::Migration(M::Begin(_)) => 63,
        Command::Migration(M::Cancel(_)) => 64,
        Command::Migration(M::Drain { .. }) => 65,
        Command::Migration(M::Undrain(_)) => 66,
        Command::Migration(M::DrainOwn { .. }) => 67,
        Command::Migration(M::NoteObstacle { .. }) => 68,
        Command::Migration(M::Evict(_)) => 74,
        Command::Migration(M::Rebalance { .. }) => 69,
        Command::Pool(P::Create { .. }) => 70,
        Command::Pool(P::Update { .. }) => 71,
        Command::Pool(P::Delete { .. }) => 72,
        Command::Pool(P::Step { .. }) => 73,
        // Not generated: their encoding is tested in `plan/pool_tests.rs`.
        Command::Pool(
            P::SetImagePolicy { .. } | P::CreateForImage { .. } | P::DeleteUnused(_) | P::MoveProject { .. },
        ) => COMMANDS,
        Command::Hub(HubCommand::Batch(ops)) => match &ops[0].1 {
            HubOp::Send { .. } => 75,
            HubOp::Fetch(_) => 76,
            HubOp::Settle(_, Disposition::Ack) => 77,
            HubOp::Settle(_, Disposition::Nack { .. }) => 78,
            HubOp::Settle(_, Disposition::Extend) => 79,
            HubOp::Subscribe { .. } => 80,
            HubOp::OpenPositions { .. } => 87,
            HubOp::TakeFromNats(_) => 88,
            HubOp::Withdraw { .. } => 90,
            // Not generated: their encoding is tested in `hub/keys`.
            HubOp::Commit { .. } | HubOp::Cancel(_) => COMMANDS,
        },
        Command::Hub(HubCommand::Tick) => 81,
        Command::Hub(HubCommand::PutInbox { .. }) => 82,
        Command::Hub(HubCommand::DeleteInbox(_)) => 83,
        Command::Hub(HubCommand::Resend(_)) => 84,
        Command::Hub(HubCommand::Purge(_)) => 85,
        Command::Hub(HubCommand::NoteRefusal { .. }) => 86,
        Command::Hub(HubCommand::PurgeMailbox(_)) => 89,
        Command::Hub(HubCommand::Keys(_)) => COMMANDS,
        // Not generated: their encoding is tested in `gateway.rs`.
        Command::Cluster(U::SetGatewayPolicy { .. } | U::Acme { .. } | U::RenewCertificate(_)) => COMMANDS,
        // Not generated: their encoding is tested in `cluster/settings.rs`.
        Command::Cluster(U::ChangeSettings { .. } | U::ResealSystemSecret { .. }) => COMMANDS,
        // Not generated: its encoding is tested in `cluster/backups.rs`.
        Command::Cluster(U::Backup(_)) => COMMANDS,
        // Their generators and their encoding are in `property/namespaces.rs`.
        Command::Namespace(_) | Command::Sso(_) => COMMANDS,
        // Of the next version.
        #[cfg(feature = "planted")]
        Command::Cluster(U::Newer(_)) => COMMANDS,
    }
}

#[test]
fn every_command_comes_back() {
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeSet::new();
    for _ in 0..8_000 {
        let (_, _, proposal) = proposal().new_tree(&mut runner).unwrap().current();
        seen.insert(number(&proposal.command));
        comes_back(&proposal);
    }
    assert_eq!(seen, (0..COMMANDS).collect(), "some are never generated");
}

/// Each outcome; a new one does not compile until it is numbered below.
fn outcomes() -> Vec<Outcome> {
    let all = vec![
        Outcome::Done,
        Outcome::ConfigPut { created: true },
        Outcome::ManagerAllocated(u64::MAX),
        Outcome::Enrolled(ContainerId(1)),
        Outcome::AgentDeployed(AgentId(2)),
        Outcome::Placed {
            made: 3,
            refused: u32::MAX,
        },
        Outcome::EngineAdded(EngineId(4)),
        Outcome::TokenCreated(TokenId(5)),
        Outcome::JoinTokenCreated(JoinTokenId(6)),
        Outcome::ScanAsked(ScanId(7)),
        Outcome::NotAdmitted {
            reason: "why".into(),
            retry: true,
        },
        Outcome::CheckpointSaved(Checkpoint {
            incremental: false,
            lag_millis: 0,
            restored_from: 0,
            version: 8,
            blob: crate::tests::migration_fixture::stored(1).blob,
            epoch: 7,
            at: Timestamp(9),
        }),
        Outcome::MigrationBegun(MigrationId(9)),
        Outcome::Selected(vec![ContainerId(10)]),
        Outcome::PoolCreated(PoolId(11)),
        Outcome::Errands(crate::tests::property::hub_commands::answers()),
        Outcome::InboxPut { created: true },
        Outcome::DeadLetters(12),
        Outcome::MailboxPurged(13),
        Outcome::EmergencyStopped {
            id: EmergencyStopId(14),
            matched: 15,
            paused: 16,
        },
        Outcome::EmergencyResumed {
            resumed: 17,
            still_covered: 18,
        },
        Outcome::StatePut {
            version: 19,
            created: true,
        },
        Outcome::Put { created: true },
        Outcome::Saves(vec![
            crate::command::SaveOutcome::Outdated {
                latest: None,
                takes_delta: true,
            },
            crate::command::SaveOutcome::Rejected(Rejection::Quota("full".into())),
            crate::command::SaveOutcome::Skipped,
        ]),
    ];
    let number = |outcome: &Outcome| match outcome {
        Outcome::Done => 0,
        Outcome::ConfigPut { .. } => 1,
        Outcome::ManagerAllocated(_) => 2,
        Outcome::Enrolled(_) => 3,
        Outcome::AgentDeployed(_) => 4,
        Outcome::Placed { .. } => 5,
        Outcome::EngineAdded(_) => 6,
        Outcome::TokenCreated(_) => 7,
        Outcome::JoinTokenCreated(_) => 8,
        Outcome::ScanAsked(_) => 9,
        Outcome::NotAdmitted { .. } => 10,
        Outcome::CheckpointSaved(_) => 11,
        Outcome::MigrationBegun(_) => 12,
        Outcome::Selected(_) => 13,
        Outcome::PoolCreated(_) => 14,
        Outcome::Errands(_) => 15,
        Outcome::InboxPut { .. } => 16,
        Outcome::DeadLetters(_) => 17,
        Outcome::MailboxPurged(_) => 18,
        Outcome::EmergencyStopped { .. } => 19,
        Outcome::EmergencyResumed { .. } => 20,
        Outcome::StatePut { .. } => 21,
        Outcome::Put { .. } => 22,
        Outcome::Saves(_) => 23,
    };
    assert!(all.iter().map(number).eq(0..all.len()));
    all
}

/// Each rejection; a new one does not compile until it is numbered below.
fn rejections() -> Vec<Rejection> {
    let (kind, name) = (ObjectKind::JoinToken, "n".to_owned());
    let all = vec![
        Rejection::NotFound {
            kind,
            name: name.clone(),
        },
        Rejection::Exists { kind, name },
        Rejection::Condition { current: Some(7) },
        Rejection::Busy("why".into()),
        Rejection::Refused(String::new()),
        Rejection::Quota("\u{e9}".into()),
        Rejection::KeyReused,
        Rejection::Missing("what".into()),
        Rejection::Forbidden("why".into()),
    ];
    let number = |rejection: &Rejection| match rejection {
        Rejection::NotFound { .. } => 0,
        Rejection::Exists { .. } => 1,
        Rejection::Condition { .. } => 2,
        Rejection::Busy(_) => 3,
        Rejection::Refused(_) => 4,
        Rejection::Quota(_) => 5,
        Rejection::KeyReused => 6,
        Rejection::Missing(_) => 7,
        Rejection::Forbidden(_) => 8,
    };
    assert!(all.iter().map(number).eq(0..all.len()));
    all
}

#[test]
fn every_reply_comes_back() {
    let results = outcomes().into_iter().map(Ok);
    for result in results.chain(rejections().into_iter().map(Err)) {
        for replayed in [false, true] {
            comes_back(&Reply {
                revision: 300,
                replayed,
                result: result.clone(),
            });
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    /// A snapshot is one form of one state: what is read writes the same bytes, and cut short it is refused.
    #[test]
    fn every_snapshot_comes_back(entries in proptest::collection::vec(proposal(), 1..60)) {
        let mut state = State::default();
        for (revision, (_, term, proposal)) in (1..).zip(&entries) {
            state.apply(revision, *term, proposal);
        }
        let bytes = crate::tests::property::invariants::bytes(&state);
        let back = State::read_from(&*bytes).unwrap();
        prop_assert_eq!(crate::tests::property::invariants::bytes(&back), bytes.clone());
        prop_assert_eq!(&back.index, &state.index);
        for length in (0..bytes.len()).step_by(7) {
            prop_assert!(State::read_from(&bytes[..length]).is_err());
        }
    }
}

/// An older program must know it for one of a newer, and not for a damaged one.
#[test]
fn the_cluster_version_of_a_snapshot_is_known_from_its_beginning_alone() {
    let finalize = Command::Cluster(ClusterCommand::Finalize { version: 7 });
    let mut state = State::default();
    state.apply(1, 1, &crate::tests::property::invariants::unkeyed(&finalize));
    let mut bytes = crate::tests::property::invariants::bytes(&state);
    let rest = bytes.len() - 1;
    bytes[rest] = 0xff;
    assert!(State::read_from(&*bytes).is_err());
    assert_eq!(State::version_of(&*bytes).unwrap(), 7);
    assert!(State::version_of(&bytes[..9]).is_err());
}

#[test]
fn a_snapshot_that_is_loaded_by_several_threads_gives_the_same_state() {
    let mut fixture = StateFixture::with_containers(3);
    fixture.unchecked = true;
    for agent in 1..=1_100 {
        fixture
            .deploy(agent, |spec| spec.args = vec!["x".repeat(300)])
            .unwrap();
        assert!(fixture.place(agent, 1 + agent % 3));
    }
    let mut bytes = Vec::new();
    fixture.state.write_to(&mut bytes).unwrap();
    let loaded = State::read_from(&bytes[..]).unwrap();
    assert!(loaded.agents == fixture.state.agents && loaded.placements == fixture.state.placements);
    assert!(loaded.index == fixture.state.index);
}
