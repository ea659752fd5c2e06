//! Tests of how lists and their changes are put together.

use proptest::prelude::*;

use super::*;
use crate::model::{Blob, BlobId, PlacementId, PlacementRole, ReplicaId, Timestamp};

fn assigned(n: u64, generation: Generation) -> Assignment {
    Assignment {
        placement: PlacementId(n),
        replica: ReplicaId {
            agent: AgentId(n),
            ordinal: 1,
        },
        epoch: 5,
        generation,
        role: PlacementRole::Active,
        run: true,
    }
}

fn spec() -> Arc<AgentSpec> {
    Arc::new(serde_json::from_value(serde_json::json!({"name": "a", "command": "sh"})).unwrap())
}

#[test]
fn a_list_is_whole_with_its_last_part() {
    let mut arriving = IncomingList::default();
    for n in 1..=2 {
        arriving.spec(AgentId(n), 1, spec()).unwrap();
    }
    assert_eq!(arriving.part(7, vec![assigned(1, 1)], false).unwrap(), None);
    let whole = arriving.part(7, vec![assigned(2, 1)], true).unwrap().unwrap();
    let ids: Vec<_> = whole.iter().map(|(one, ..)| one.placement.0).collect();
    assert_eq!(ids, [1, 2]);
    assert_eq!(
        arriving
            .part(8, vec![assigned(2, 1)], true)
            .unwrap()
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn changes_apply_to_the_last_whole_list_only() {
    let changes = || ListChanges {
        changed: vec![assigned(3, 1)],
        removed: vec![PlacementId(1)],
    };
    let mut arriving = IncomingList::default();
    for n in 1..=2 {
        arriving.spec(AgentId(n), 1, spec()).unwrap();
    }
    arriving.changes(6, ListChanges::default()).unwrap_err();
    arriving
        .part(7, vec![assigned(1, 1), assigned(2, 1)], true)
        .unwrap();
    arriving.spec(AgentId(3), 1, spec()).unwrap();
    // The previous list came from a manager that lagged behind.
    arriving.note_ignored();
    let ListUpdate::Whole(whole) = arriving.changes(8, changes()).unwrap() else {
        panic!("changes to a list that is not in effect");
    };
    let ids: Vec<_> = whole.iter().map(|(one, ..)| one.placement.0).collect();
    assert_eq!(ids, [2, 3]);
    arriving.part(9, vec![assigned(2, 1)], false).unwrap();
    arriving.changes(9, changes()).unwrap_err();
}

#[test]
fn a_deploy_into_a_full_container_yields_one_placement() {
    let mut arriving = IncomingList::default();
    (1..=1_000).for_each(|n| arriving.spec(AgentId(n), 1, spec()).unwrap());
    let all = (1..=1_000).map(|n| assigned(n, 1)).collect();
    arriving.part(7, all, true).unwrap();
    arriving.spec(AgentId(1_001), 1, spec()).unwrap();
    let changes = ListChanges::between(&[], &[assigned(1_001, 1)]);
    let ListUpdate::Partial { changed, removed } = arriving.changes(8, changes).unwrap() else {
        panic!("the whole list was read");
    };
    assert_eq!((changed.len(), removed.len()), (1, 0));
}

/// Sends the specs that are new in `list`, and one more input and checkpoint, which the list may not name.
fn send_ahead(to: &mut IncomingList, list: &[Assignment], version: Revision, extra: u64) {
    for one in list {
        if !to.specs.contains_key(&named(one)) {
            let configs = [serde_json::json!({"name": format!("c{}", one.placement.0 / 2 + one.generation)})];
            let spec = serde_json::json!({"name": "a", "command": "sh", "configs": configs});
            let spec = Arc::new(serde_json::from_value(spec).unwrap());
            to.spec(one.replica.agent, one.generation, spec).unwrap();
        }
    }
    let (key, bytes) = (
        InputKey::Config(format!("c{extra}").parse().unwrap()),
        "value".into(),
    );
    to.input(
        key,
        (!version.is_multiple_of(4)).then_some(InputValue { version, bytes }),
    )
    .unwrap();
    let checkpoint = Checkpoint {
        incremental: false,
        lag_millis: 0,
        restored_from: 0,
        version,
        blob: Blob {
            id: BlobId([0; 32]),
            bytes: 1,
        },
        epoch: 5,
        at: Timestamp(0),
    };
    to.checkpoint(PlacementId(extra), checkpoint).unwrap();
}

proptest! {
    #[test]
    fn changes_have_the_same_effect_as_whole_lists(
        lists in prop::collection::vec((prop::collection::btree_map(0..8u64, 1..3u64, 0..8), 0..12u64), 1..20),
    ) {
        let (mut partial, mut whole) = (IncomingList::default(), IncomingList::default());
        partial.part(0, Vec::new(), true).unwrap();
        let (mut old, mut in_effect) = (Vec::<Assignment>::new(), BTreeMap::<PlacementId, Listed>::new());
        for (revision, (list, extra)) in (1..).zip(lists) {
            let list: Vec<_> = list.into_iter().map(|(n, generation)| assigned(n, generation)).collect();
            send_ahead(&mut partial, &list, revision, extra);
            send_ahead(&mut whole, &list, revision, extra);
            let changed = match partial.changes(revision, ListChanges::between(&old, &list)).unwrap() {
                ListUpdate::Whole(all) => {
                    in_effect.clear();
                    all
                }
                ListUpdate::Partial { changed, removed } => {
                    in_effect.retain(|id, _| !removed.contains(id));
                    changed
                }
            };
            in_effect.extend(changed.into_iter().map(|one| (one.0.placement, one)));
            let expected = whole.part(revision, list.clone(), true).unwrap().unwrap();
            prop_assert_eq!(in_effect.values().cloned().collect::<Vec<_>>(), expected);
            prop_assert_eq!(&partial.specs, &whole.specs);
            prop_assert_eq!(&partial.inputs, &whole.inputs);
            prop_assert_eq!(&partial.checkpoints, &whole.checkpoints);
            old = list;
        }
    }
}

#[test]
fn what_is_out_of_order_is_refused() {
    let mut arriving = IncomingList::default();
    arriving.spec(AgentId(1), 1, spec()).unwrap();
    arriving.part(7, vec![assigned(1, 1)], false).unwrap();
    arriving.part(8, vec![], true).unwrap_err();

    let mut arriving = IncomingList::default();
    arriving.spec(AgentId(1), 1, spec()).unwrap();
    arriving.part(7, vec![assigned(1, 2)], true).unwrap_err();

    // The runner drops the specs that a full list omits, and the manager expects that.
    let mut arriving = IncomingList::default();
    arriving.spec(AgentId(1), 1, spec()).unwrap();
    arriving.part(7, vec![], true).unwrap();
    arriving.part(8, vec![assigned(1, 1)], true).unwrap_err();
}
