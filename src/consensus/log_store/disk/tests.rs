//! Tests of the journal. A crash is a copy of the journal beside an earlier or the current copy of sled's files.

use std::{collections::BTreeMap, fs, os::unix::fs::FileExt, path::Path};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::{Change, JournaledDisk, LogDisk, SledDisk, journal, journaled_disk::MAX_RECORD};
use crate::log_store::{Damage, OpenError};

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

fn with_journal() -> (TempDir, JournaledDisk) {
    let dir = TempDir::new().unwrap();
    let disk = JournaledDisk::open(dir.path()).unwrap();
    // A log without a watermark is created again when it is opened.
    disk.write_mark(b"mark").unwrap();
    disk.sync().unwrap();
    (dir, disk)
}

fn copy(from: &Path) -> TempDir {
    let to = TempDir::new().unwrap();
    for file in fs::read_dir(from)
        .unwrap()
        .flatten()
        .filter(|entry| entry.path().is_file())
    {
        fs::copy(file.path(), to.path().join(file.file_name())).unwrap();
    }
    to
}

/// The files of `sled`, with the journal of `live`.
fn crashed(sled: &Path, live: &Path) -> TempDir {
    let dir = copy(sled);
    fs::copy(live.join(journal::NAME), dir.path().join(journal::NAME)).unwrap();
    dir
}

fn rows_of(disk: &dyn LogDisk) -> Rows {
    let mut rows = Rows::new();
    disk.scan(&mut |key, row| rows.insert(key.to_vec(), row.to_vec()).is_none())
        .unwrap();
    rows
}

fn recovered(dir: &TempDir) -> Rows {
    rows_of(&JournaledDisk::open(dir.path()).unwrap())
}

fn rows(pairs: &[(&str, &str)]) -> Rows {
    pairs
        .iter()
        .map(|(key, row)| (key.as_bytes().to_vec(), row.as_bytes().to_vec()))
        .collect()
}

#[test]
fn synced_changes_survive_although_sled_has_none_of_them() {
    let (dir, disk) = with_journal();
    let before = copy(dir.path());
    disk.put(b"a", b"1").unwrap();
    disk.put(b"b", b"2").unwrap();
    disk.sync().unwrap();
    disk.apply(vec![
        Change::Remove(b"a".into()),
        Change::Put(b"c".into(), Vec::new()),
    ])
    .unwrap();
    disk.sync().unwrap();
    disk.put(b"unsynced", b"4").unwrap();
    assert_eq!(
        recovered(&crashed(before.path(), dir.path())),
        rows(&[("b", "2"), ("c", "")])
    );
}

#[test]
fn a_torn_record_is_dropped_whole() {
    let (dir, disk) = with_journal();
    let before = copy(dir.path());
    disk.put(b"a", b"1").unwrap();
    disk.sync().unwrap();
    disk.put(b"a", b"2").unwrap();
    disk.put(b"b", b"last").unwrap();
    disk.sync().unwrap();
    let crash = crashed(before.path(), dir.path());
    let path = crash.path().join(journal::NAME);
    let end = fs::read(&path)
        .unwrap()
        .iter()
        .rposition(|byte| *byte != 0)
        .unwrap();
    let generation = fs::read(&path).unwrap()[..size_of::<journal::Generation>()].to_vec();
    let replay = || journal::Journal::open(crash.path(), &generation).unwrap().1;
    assert_eq!(replay().dropped_at, None);
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[0], end as u64).unwrap();
    assert!(replay().dropped_at.is_some());
    assert_eq!(recovered(&crash), rows(&[("a", "1")]));
}

#[test]
fn a_damaged_record_before_the_last_one_is_reported() {
    let (dir, disk) = with_journal();
    for row in [b"1", b"2"] {
        disk.put(b"a", row).unwrap();
        disk.sync().unwrap();
    }
    drop(disk);
    let file = fs::File::options()
        .write(true)
        .open(dir.path().join(journal::NAME))
        .unwrap();
    file.write_all_at(&[0xff], 25).unwrap();
    let opened = JournaledDisk::open(dir.path());
    assert!(matches!(opened, Err(OpenError::Damaged { .. })), "{opened:?}");
}

#[test]
fn old_records_do_not_undo_changes_that_bypassed_the_journal() {
    let (dir, disk) = with_journal();
    disk.put(b"a", b"old").unwrap();
    disk.sync().unwrap();
    let large = "x".repeat(MAX_RECORD);
    disk.put(b"a", large.as_bytes()).unwrap();
    disk.sync().unwrap();
    assert!(recovered(&copy(dir.path())) == rows(&[("a", &large)]));
}

#[test]
fn random_changes_are_readable_at_once_and_survive_several_passes_over_the_journal() {
    let (mut random, mut expected) = (StdRng::seed_from_u64(1), Rows::new());
    let (dir, disk) = with_journal();
    for step in 1..=1200 {
        let key = vec![random.random_range(0..40_u8)];
        if random.random_ratio(1, 5) {
            disk.remove(&key).unwrap();
            expected.remove(&key);
        } else {
            let size = if step == 100 {
                MAX_RECORD
            } else {
                random.random_range(0..6000)
            };
            let row = vec![random.random::<u8>(); size];
            disk.put(&key, &row).unwrap();
            expected.insert(key.clone(), row);
        }
        assert!(
            disk.get(&key).unwrap().as_ref() == expected.get(&key),
            "step {step}"
        );
        if step % 4 == 0 {
            disk.sync().unwrap();
            disk.catch_up().unwrap();
        }
        if step % 200 == 0 {
            assert!(recovered(&copy(dir.path())) == expected, "step {step}");
        }
    }
}

#[test]
fn a_tick_hands_unsynced_changes_to_sled() {
    let (dir, disk) = with_journal();
    disk.put(b"a", b"1").unwrap();
    disk.put(b"b", b"2").unwrap();
    disk.sync().unwrap();
    disk.remove(b"a").unwrap();
    disk.tick().unwrap();
    drop(disk);
    assert_eq!(rows_of(&SledDisk::open(dir.path()).unwrap()), rows(&[("b", "2")]));
}

#[test]
fn the_write_after_a_tick_still_goes_to_the_journal() {
    let (dir, disk) = with_journal();
    disk.put(b"committed", b"1").unwrap();
    disk.tick().unwrap();
    disk.put(b"entry", b"a rare write").unwrap();
    disk.sync().unwrap();
    let journal = fs::read(dir.path().join(journal::NAME)).unwrap();
    assert!(journal.windows(12).any(|found| found == b"a rare write"));
}

#[test]
fn a_missing_or_short_journal_is_damage() {
    let (dir, disk) = with_journal();
    drop(disk);
    let path = dir.path().join(journal::NAME);
    let is_damaged = || {
        let opened = JournaledDisk::open(dir.path());
        matches!(
            opened,
            Err(OpenError::Damaged {
                source: Damage::MissingFile(_),
                ..
            })
        )
    };
    fs::write(&path, [0; 100]).unwrap();
    assert!(is_damaged());
    fs::remove_file(&path).unwrap();
    assert!(is_damaged());
    // This may be the only copy of the cluster's data.
    let advice = JournaledDisk::open(dir.path()).unwrap_err().to_string();
    assert!(advice.contains("keep its data directory"), "{advice}");
    assert!(
        !advice.contains("remove") && !advice.contains("delete"),
        "{advice}"
    );
}

#[test]
fn a_retired_journal_is_not_needed_and_a_crash_while_retiring_it_loses_nothing() {
    let (dir, disk) = with_journal();
    let (before, expected) = (copy(dir.path()), rows(&[("a", "1")]));
    disk.put(b"a", b"1").unwrap();
    disk.sync().unwrap();
    disk.retire_journal().unwrap();
    assert_eq!(recovered(&crashed(before.path(), dir.path())), expected);
    let path = dir.path().join(journal::NAME);
    fs::write(&path, "damaged").unwrap();
    assert_eq!(recovered(&copy(dir.path())), expected);
    fs::remove_file(&path).unwrap();
    assert_eq!(recovered(&copy(dir.path())), expected);
}

#[test]
fn a_new_journal_follows_a_retired_one() {
    let (dir, disk) = with_journal();
    disk.put(b"a", b"1").unwrap();
    disk.sync().unwrap();
    disk.retire_journal().unwrap();
    drop(disk);
    let disk = JournaledDisk::open(dir.path()).unwrap();
    disk.put(b"a", b"2").unwrap();
    disk.sync().unwrap();
    let before = copy(dir.path());
    disk.put(b"b", b"3").unwrap();
    disk.sync().unwrap();
    assert_eq!(
        recovered(&crashed(before.path(), dir.path())),
        rows(&[("a", "2"), ("b", "3")])
    );
}
