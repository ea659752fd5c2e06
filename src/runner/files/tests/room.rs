//! Saves and restores on a disk with little room.

use super::{
    kept::{read, write},
    *,
};
use crate::files::{disk::free_bytes, restore::reclaim::take_back};

/// This also runs on a disk that has no room for a copy of the file.
#[test]
fn a_large_file_can_be_sent_from_where_it_is() {
    let mut replica = Replica::new();
    let content = distinct(1, 30 << 20);
    fs::write(replica.path("large"), &content).unwrap();
    fs::write(replica.path("small"), "before").unwrap();
    assert!(matches!(replica.cut(), Ok(Cut::Taken(_))));
    assert!(free_bytes(replica.home.path()).unwrap() >= 16 << 20);
    fs::write(replica.path("small"), "after").unwrap();
    replica.send();
    // This makes room for the restore.
    std::mem::take(&mut replica.tracker.scanner.flush);
    fs::remove_file(replica.path("large")).unwrap();
    let restored = replica.restore();
    assert!(fs::read(restored.join("large")).unwrap() == content);
    assert_eq!(fs::read(restored.join("small")).unwrap(), b"before");
}

#[test]
fn only_files_that_differ_from_the_save_stay_aside_and_only_while_there_is_room() {
    for (free, left, taken) in [
        (1 << 30, "changed=2 new=2", "dir/same=1"),
        (0, "new=2", "changed=2 dir/same=1"),
    ] {
        let mut replica = Replica::new();
        write(&replica.path(""), "changed=1 deleted=1 dir/same=1");
        replica.save();
        write(&replica.path(""), "changed=2 deleted= new=2");
        let (root, plan) = (
            replica.home.path().join("restored"),
            Plan::new(replica.load().1.into(), None),
        );
        fs::create_dir(&root).unwrap();
        take_back(replica.home.path(), &root, &plan, |_| Ok(free)).unwrap();
        assert_eq!([read(&replica.path("")), read(&root)], [left, taken]);
        assert_eq!(read(&replica.restore()), "changed=1 deleted=1 dir/same=1");
    }
}
