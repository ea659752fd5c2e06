//! The frames that a session sends for its list. Reading only the changed placements gives the same frames as reading all.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{
    command::{
        AgentCommand, AgentEdit, CheckpointCommand, Command, ConfigCommand, Precondition, Preemption, Stored,
        Writer,
    },
    model::{AgentState, Blob, BlobId, Desired},
    security::Ca,
    state::fixture::{StateFixture, replica},
};

const ID: ContainerId = ContainerId(1);

fn put_config(bench: &mut StateFixture, n: u64) {
    let put = ConfigCommand::Put {
        name: format!("c{n}").parse().unwrap(),
        content_type: "text/plain".into(),
        value: bench.revision.to_string().into(),
        condition: Precondition::Any,
    };
    bench.apply(Command::Config(put)).unwrap();
}

/// Deploys an agent that shares a config with one other.
fn deploy(bench: &mut StateFixture, n: u64) {
    let configs = json!([{"name": format!("c{}", n / 2)}]);
    let _ = bench.deploy(n, |spec| {
        spec.configs = serde_json::from_value(configs).unwrap();
        spec.priority = u16::try_from(n).unwrap();
        spec.preemptible = true;
    });
}

/// A container with this many agents, and the configs for ten more.
fn filled(count: u64) -> StateFixture {
    let mut bench = StateFixture::with_containers(2);
    bench.unchecked = true;
    (0..=count / 2 + 5).for_each(|n| put_config(&mut bench, n));
    for n in 1..=count {
        deploy(&mut bench, n);
        assert!(bench.place(n, 1));
    }
    bench
}

/// Applies a command about agent `n`, which may be rejected.
fn step(bench: &mut StateFixture, kind: u8, n: u64) {
    if bench.state.replica(replica(n)).is_none() {
        deploy(bench, n);
        return;
    }
    let (id, condition) = (AgentId(n), Precondition::Any);
    let _ = match (kind, bench.state.active(replica(n)).cloned()) {
        (0, _) => return put_config(bench, n / 2),
        (1, _) => bench.desire(n, Desired::Running),
        (2, _) => bench.desire(n, Desired::Stopped),
        (3, _) => bench.desire(n, Desired::Removed),
        (4, None) => {
            let first = bench.state.placements_in(ID).next();
            let victims = first.map(|one| one.id).into_iter().collect();
            let binding = bench.binding(n, 1);
            let preempt = AgentCommand::Preempt(Preemption { binding, victims });
            bench.apply(Command::Agent(preempt))
        }
        (_, None) => {
            bench.place(n, 1 + u64::from(kind == 5));
            return;
        }
        (4, Some(_)) => bench.apply(Command::Agent(AgentCommand::Change {
            id,
            change: AgentEdit::Restart,
            condition,
        })),
        (5, Some(one)) => bench.apply(Command::Checkpoint(CheckpointCommand::Put {
            replica: one.replica,
            writer: Some(Writer {
                placement: one.id,
                epoch: one.epoch,
                boot: 1,
            }),
            stored: Stored {
                blob: Blob {
                    id: BlobId([bench.revision.to_le_bytes()[0]; 32]),
                    bytes: 1,
                },
                as_of: 0,
                quota: u64::MAX,
            },
            condition,
        })),
        (6, Some(one)) => bench.report(one.container.0, n, AgentState::Running),
        (7, Some(one)) => bench.report(one.container.0, n, AgentState::Failed),
        (_, Some(one)) => bench.report(one.container.0, n, AgentState::Stopped),
    };
}

fn frames_in(lists: &mut Lists, state: &State, keyring: &Keyring) -> Vec<FromManager> {
    lists.begin(state, ID, keyring);
    std::iter::from_fn(|| lists.next()).collect()
}

fn keyring() -> Keyring {
    Keyring::of(&Ca::generate("test").unwrap()).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn changed_placements_give_the_same_frames_as_all_placements(
        steps in prop::collection::vec((0..10u8, 17..29u64, any::<bool>()), 1..120),
    ) {
        let (mut bench, keyring) = (filled(20), keyring());
        let (mut lists, mut full) = (Lists::default(), Lists::default());
        for (kind, n, is_read) in steps {
            step(&mut bench, kind, n);
            if !is_read {
                continue;
            }
            let state = &bench.state;
            if let Some(basis) = &mut full.basis {
                // The journal has no answer for a revision in the future.
                basis.revision = Revision::MAX;
            }
            prop_assert_eq!(frames_in(&mut lists, state, &keyring), frames_in(&mut full, state, &keyring));

            // The session remembers the same as one that has just been opened.
            let mut fresh = Lists::default();
            frames_in(&mut fresh, state, &keyring);
            prop_assert_eq!(&lists.told, &fresh.told);
            prop_assert_eq!(&lists.specs, &fresh.specs);
            prop_assert_eq!(&lists.inputs, &fresh.inputs);
            prop_assert_eq!(&lists.checkpoints, &fresh.checkpoints);
        }
    }
}

#[test]
fn a_deploy_into_a_full_container_reads_one_placement() {
    let (mut bench, keyring) = (filled(200), keyring());
    let mut lists = Lists::default();
    assert_eq!(lists.changed_ids(&bench.state, ID), None);
    frames_in(&mut lists, &bench.state, &keyring);
    deploy(&mut bench, 201);
    assert!(bench.place(201, 1));
    bench.report(1, 201, AgentState::Running).unwrap();
    let expected = BTreeSet::from([PlacementId(201)]);
    assert_eq!(lists.changed_ids(&bench.state, ID), Some(expected));
    let sent = frames_in(&mut lists, &bench.state, &keyring);
    assert!(
        matches!(
            &sent[..],
            [FromManager::Spec { .. }, FromManager::DesiredChanges { .. }]
        ),
        "{sent:?}"
    );
}

/// The frames of the next list.
fn frames(lists: &mut Lists, bench: &StateFixture) -> Vec<FromManager> {
    frames_in(lists, &bench.state, &keyring())
}

/// How many specs and parts there are, and how many placements.
fn counted(frames: &[FromManager]) -> (usize, usize, usize) {
    let specs = |frame: &&FromManager| matches!(frame, FromManager::Spec { .. });
    let specs = frames.iter().take_while(specs).count();
    let mut placements = 0;
    for (at, frame) in frames.iter().enumerate().skip(specs) {
        let FromManager::Desired {
            placements: part,
            last,
            ..
        } = frame
        else {
            panic!("{frame:?}");
        };
        assert_eq!(*last, at + 1 == frames.len());
        placements += part.len();
    }
    (specs, frames.len() - specs, placements)
}

#[test]
fn a_spec_is_sent_once_while_lists_name_it() {
    let mut bench = StateFixture::with_containers(1);
    let mut lists = Lists::default();
    assert_eq!(
        counted(&frames(&mut lists, &bench)),
        (0, 1, 0),
        "the first one comes even if it is empty"
    );
    for n in 1..=2 {
        bench.waiting(n, "", 0);
        assert!(bench.place(n, 1));
    }
    assert_eq!(counted(&frames(&mut lists, &bench)), (2, 1, 2));
    assert_eq!(frames(&mut lists, &bench), []);
    bench.desire(1, Desired::Stopped).unwrap();
    assert_eq!(counted(&frames(&mut lists, &bench)), (0, 1, 2), "it has them");
    bench.report(1, 1, AgentState::Stopped).unwrap();
    assert_eq!(counted(&frames(&mut lists, &bench)), (0, 1, 1));
    bench.desire(1, Desired::Running).unwrap();
    assert!(bench.place(1, 1));
    assert_eq!(
        counted(&frames(&mut lists, &bench)),
        (1, 1, 2),
        "the list before did not name it"
    );
}

#[test]
fn only_the_changes_of_a_long_list_are_sent() {
    let mut bench = StateFixture::with_containers(1);
    for n in 1..=20 {
        bench.waiting(n, "", 0);
        assert!(bench.place(n, 1));
    }
    let mut lists = Lists::default();
    assert_eq!(counted(&frames(&mut lists, &bench)), (20, 1, 20));
    for n in [3, 5] {
        bench.desire(n, Desired::Stopped).unwrap();
    }
    bench.report(1, 5, AgentState::Stopped).unwrap();
    let sent = frames(&mut lists, &bench);
    let [FromManager::DesiredChanges { changes, .. }] = &sent[..] else {
        panic!("{sent:?}");
    };
    let changed: Vec<_> = changes
        .changed
        .iter()
        .map(|one| (one.placement, one.run))
        .collect();
    assert_eq!(changed, [(PlacementId(3), false)]);
    assert_eq!(changes.removed, [PlacementId(5)]);
}

/// Above 4 MiB the last placed agents once did not start, and nothing but a line in a log said so.
#[test]
fn five_thousand_large_specs_are_told_in_frames_that_fit() {
    const COUNT: usize = 5_000;
    let mut bench = StateFixture::with_containers(1);
    bench.unchecked = true;
    for n in 1..=COUNT as u64 {
        bench
            .deploy(n, |spec| spec.args = vec!["x".repeat(8 << 10)])
            .unwrap();
        assert!(bench.place(n, 1));
    }
    bench.state.check().unwrap();
    let frames = frames(&mut Lists::default(), &bench);
    assert_eq!(counted(&frames), (COUNT, COUNT / LIST_PART, COUNT));
    for frame in frames {
        let mut bytes = bytes::BytesMut::new();
        crate::wire::encode(&frame, &mut bytes, MAX_FRAME_BYTES / 16).unwrap();
    }
}
