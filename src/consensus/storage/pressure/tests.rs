//! When there is room, and for what.

use super::*;

const MIB: u64 = 1 << 20;

fn disk(free: u64, size: u64) -> Levels {
    let disk = Some(Level {
        free: free * MIB,
        size: size * MIB,
    });
    Levels { disk, memory: None }
}

#[test]
fn room_ends_before_the_disk_does_and_is_back_with_a_little_more() {
    let of = |free, size, before: &ResourcePressure| {
        ResourcePressure::of(disk(free, size), DiskUsage::default(), before)
    };
    let ample = ResourcePressure::Ample;
    assert_eq!(of(64, 10_000, &ample), ample);
    let low = of(63, 10_000, &ample);
    assert_eq!(low, ResourcePressure::Low("63 MiB left on its disk".into()));
    assert!(matches!(of(79, 10_000, &low), ResourcePressure::Low(_)));
    assert_eq!(of(80, 10_000, &low), ample);
    let none = of(15, 10_000, &ample);
    assert!(matches!(none, ResourcePressure::None(_)));
    assert!(matches!(of(19, 10_000, &none), ResourcePressure::None(_)));
    assert!(matches!(of(20, 10_000, &none), ResourcePressure::Low(_)));
    // A small disk, and one that does not say.
    assert_eq!(of(9, 64, &ample), ample);
    assert_eq!(of(0, 0, &ample), ample);
    let memory = Some(Level { free: 19, size: 100 });
    let memory = ResourcePressure::of(Levels { disk: None, memory }, DiskUsage::default(), &ample);
    assert!(matches!(memory, ResourcePressure::Low(_)));
}

/// The first snapshot after many writes ended the manager, because the disk had no room for it.
#[test]
fn the_next_snapshots_have_their_room_already() {
    let of = |free, kept| ResourcePressure::of(disk(free, 10_000), kept, &ResourcePressure::Ample);
    assert_eq!(of(264, kept(100, 0, 0)), ResourcePressure::Ample);
    assert!(matches!(of(263, kept(100, 0, 0)), ResourcePressure::Low(_)));
    assert_eq!(
        of(164, kept(100, 100, 0)),
        ResourcePressure::Ample,
        "one of two is there"
    );
    // What the log took and does not use is room for the log alone.
    assert_eq!(of(100, kept(100, 100, 64)), ResourcePressure::Ample);
    assert!(matches!(of(99, kept(100, 100, 500)), ResourcePressure::None(_)));
}

fn kept(next: u64, snapshots: u64, inside: u64) -> DiskUsage {
    DiskUsage {
        next: next * MIB,
        snapshots: snapshots * MIB,
        begun: 0,
        inside: inside * MIB,
    }
}

/// A manager that had little room took no entries while it wrote a snapshot.
#[test]
fn a_snapshot_that_is_being_written_takes_no_room_twice() {
    for begun in [0, 60, 100] {
        let kept = DiskUsage {
            begun: begun * MIB,
            ..kept(100, 100 + begun, 0)
        };
        let of = |free| ResourcePressure::of(disk(free - begun, 10_000), kept, &ResourcePressure::Ample);
        assert_eq!(of(164), ResourcePressure::Ample, "{begun}");
        assert!(matches!(of(120), ResourcePressure::Low(_)), "{begun}");
        assert!(kept.next_fits(disk(116 - begun, 10_000)), "{begun}");
    }
}

/// It ended the manager, at each start again.
#[test]
fn no_snapshot_is_made_that_does_not_fit() {
    let kept = kept(30, 30, 0);
    assert!(!kept.next_fits(disk(20, 10_000)));
    assert!(!kept.next_fits(disk(45, 10_000)), "the log needs some, too");
    assert!(kept.next_fits(disk(46, 10_000)));
    assert!(kept.next_fits(disk(0, 0)), "not known");
}

#[test]
fn what_adds_is_refused_once_no_quorum_has_room() {
    let ids = |ids: &[ManagerId]| ids.iter().copied().collect::<BTreeSet<_>>();
    let of = |alive: &[ManagerId], short: &[(ManagerId, ResourcePressure)]| {
        Admission::of(1, &ids(&[1, 2, 3]), &ids(alive), &short.iter().cloned().collect())
    };
    let low = || ResourcePressure::Low("1 MiB left".into());
    let none = || ResourcePressure::None("0 MiB left".into());
    assert_eq!(of(&[1], &[]), Admission::All, "who is silent may have room");
    assert_eq!(of(&[1, 2, 3], &[(2, none())]), Admission::All);
    assert_eq!(
        of(&[1, 2, 3], &[(1, low())]),
        Admission::All,
        "two others have it"
    );
    assert!(matches!(of(&[1, 2], &[(2, low())]), Admission::NothingNew(_)));
    let Admission::NothingNew(why) = of(&[1, 2, 3], &[(2, low()), (3, none())]) else {
        panic!("one of three is no quorum");
    };
    assert!(
        why.contains("manager 2 has 1 MiB left, manager 3 has 0 MiB left"),
        "{why}"
    );
    assert!(matches!(of(&[1, 2, 3], &[(1, none())]), Admission::Nothing(_)));
    // One that is no voter is not counted.
    assert_eq!(of(&[1, 2, 3, 4], &[(4, none())]), Admission::All);
}
