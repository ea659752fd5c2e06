//! Cuts beside running programs, their cost, and their limits.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    time::{Duration, Instant},
};

use super::*;

#[test]
fn a_cut_of_a_busy_program_is_a_state_that_it_has_had() {
    let mut replica = Replica::new();
    // Reading the rest of `a` gives the program time to get ahead before `z` is read.
    fs::write(replica.path("a"), distinct(1, 4 << 20)).unwrap();
    fs::write(replica.path("z"), [0; 8]).unwrap();
    let mut program = replica.run(
        "import os\nfiles = [os.open(name, os.O_WRONLY) for name in 'az']\nprint()\n\
         for n in range(1 << 60):\n for file in files: os.pwrite(file, n.to_bytes(8, 'little'), 0)",
    );
    program.ask("");
    let mut states = std::collections::BTreeSet::new();
    while states.len() < 40 {
        replica.save();
        let restored = replica.restore();
        let [a, z] = ["a", "z"]
            .map(|name| u64::from_le_bytes(*fs::read(restored.join(name)).unwrap().first_chunk().unwrap()));
        assert!(a == z || a == z + 1, "a = {a}, z = {z}");
        states.insert(a);
    }
}

#[test]
fn writes_through_a_mapping_are_saved() {
    let mut replica = Replica::new();
    fs::write(replica.path("data"), "....").unwrap();
    let mut program = replica.run(INTERPRETER);
    program.ask("fd = os.open('data', os.O_RDWR)");
    replica.save();
    // Only the first write to a page changes the file's times.
    for line in [
        "m = mmap.mmap(fd, 0); m[0] = 65",
        "m[1] = 66",
        "m[2] = 67; m.close()",
        "mmap.mmap(fd, 0)[3] = 68",
    ] {
        program.ask(line);
        std::thread::sleep(Duration::from_millis(100));
        replica.save_and_compare();
    }
}

#[test]
fn a_save_and_its_fold_cost_what_changed() {
    let mut replica = Replica::new();
    fs::create_dir(replica.path("dir")).unwrap();
    fs::write(replica.path("dir/large"), distinct(1, 11 << 20)).unwrap();
    File::create(replica.path("sparse"))
        .unwrap()
        .write_all_at(b"end", 5 << 20)
        .unwrap();
    assert!((11 << 20..12 << 20).contains(&replica.save()));
    assert!(replica.fold() < 64 << 10);
    assert!(!replica.tracker.is_due(&replica.shims));

    File::options()
        .write(true)
        .open(replica.path("dir/large"))
        .unwrap()
        .write_all_at(b"new", 5 << 20)
        .unwrap();
    assert!(replica.save() < 17 << 10);
    fs::rename(replica.path("dir"), replica.path("moved")).unwrap();
    assert!(replica.save() < 32 << 10);
    assert!(replica.fold() < 64 << 10);
    assert_eq!(replica.save_and_compare(), 0);
    assert!(fs::metadata(replica.restore().join("sparse")).unwrap().blocks() < 1000);

    fs::remove_dir_all(replica.path("moved")).unwrap();
    replica.save();
    replica.fold();
    assert!(replica.chain.sizes().iter().sum::<u32>() < 32 << 10);
}

#[test]
fn a_directory_over_the_limit_names_its_largest_files_and_recovers() {
    let mut replica = Replica::new();
    fs::write(replica.path("a"), "kept").unwrap();
    File::create(replica.path("huge"))
        .unwrap()
        .set_len(11 << 30)
        .unwrap();
    for _ in 0..2 {
        let reason = replica.cut().unwrap_err();
        assert!(
            reason.starts_with(r#"the files exceed the limit of 10 GiB; its largest files: "huge" (11"#),
            "{reason}"
        );
    }
    fs::remove_file(replica.path("huge")).unwrap();
    replica.save_and_compare();
}

#[test]
fn only_the_index_of_an_sqlite_database_is_left_out() {
    let mut replica = Replica::new();
    for (name, content) in [
        ("db", "SQLite format 3\0"),
        ("db-shm", "index"),
        ("notes", "not an SQLite database"),
        ("notes-shm", "mine"),
    ] {
        fs::write(replica.path(name), content).unwrap();
    }
    replica.save();
    assert_eq!(
        Vec::from_iter(contents(&replica.restore()).into_keys()),
        ["db", "notes", "notes-shm"].map(PathBuf::from)
    );
}

#[test]
fn the_audit_finds_and_counts_a_write_that_left_no_trace() {
    let mut replica = Replica::new();
    fs::write(replica.path("data"), "..").unwrap();
    let mut outsider = replica.run(INTERPRETER);
    replica.shims = Shims::default();
    outsider.ask("m = mmap.mmap(os.open('data', os.O_RDWR), 0)");
    // If the kernel writes the page back in between, the second write changes the file's times.
    let is_counted = (0..5).any(|_| {
        outsider.ask("m[0] += 1; os.utime('data')");
        // On overlayfs, a file with a recent time is read again.
        std::thread::sleep(Duration::from_millis(100));
        replica.save();
        outsider.ask("m[1] += 1");
        assert_eq!(replica.cut(), Ok(Cut::Unchanged));
        replica.tracker.audit = (Instant::now(), Path::new("").into());
        assert!(matches!(replica.cut(), Ok(Cut::Taken(_))));
        replica.tracker.scanner.missed == 1
    });
    assert!(is_counted);
    replica.save_and_compare();
}

#[test]
fn a_directory_that_the_program_has_created_again_is_saved() {
    let mut replica = Replica::new();
    replica.save();
    fs::remove_dir(replica.path("")).unwrap();
    fs::create_dir(replica.path("")).unwrap();
    fs::write(replica.path("notes"), "friday").unwrap();
    replica.save_and_compare();
}

#[test]
fn a_file_that_keeps_moving_is_not_taken_for_no_change() {
    let mut replica = Replica::new();
    fs::write(replica.path("a"), distinct(1, 8 << 20)).unwrap();
    replica.save();
    replica.tracker.disable_sweeps();
    let mut program = replica.run(
        "import os\nopen('m0', 'w').close()\nprint()\nfor n in range(1 << 60): os.rename(f'm{n}', f'm{n + 1}')",
    );
    program.ask("");
    // While the unchanged `a` is read again, the file leaves all names that have had an event.
    drop(File::options().write(true).open(replica.path("a")).unwrap());
    replica.tracker.urgency = crate::files::cut::Urgency::HoldsOutput;
    replica.save();
    assert_eq!(contents(&replica.restore()).len(), 2);
}

#[test]
fn a_file_that_is_named_like_a_volume_is_restored() {
    let mut replica = Replica::new();
    fs::write(replica.path(".quorate-volume.upload"), "mine").unwrap();
    replica.save_and_compare();
}

#[test]
fn a_directory_that_is_named_like_a_volume_is_refused() {
    let mut replica = Replica::new();
    fs::create_dir(replica.path(".quorate-volume.upload")).unwrap();
    let reason = replica.cut().unwrap_err();
    assert!(reason.contains("is reserved for volumes"), "{reason}");
}

#[test]
fn hard_links_are_named_as_a_cause_of_a_large_directory() {
    let mut replica = Replica::new();
    File::create(replica.path("0")).unwrap().set_len(1 << 30).unwrap();
    (1..11).for_each(|name| fs::hard_link(replica.path("0"), replica.path(name.to_string())).unwrap());
    let reason = replica.cut().unwrap_err();
    assert!(reason.contains("each name of a hard link counts"), "{reason}");
}

#[test]
fn the_status_says_that_a_program_is_paused() {
    let mut replica = Replica::new();
    replica.tracker.urgency = crate::files::cut::Urgency::HoldsOutput;
    for name in ["a", "b", "c"] {
        assert_eq!(replica.tracker.note(), None);
        // Each file that was emptied needs a pause.
        for content in ["full", ""] {
            fs::write(replica.path(name), content).unwrap();
            replica.tracker.cut(Some(&replica.shims), false).unwrap();
            replica.send();
        }
    }
    assert!(replica.tracker.note().unwrap().contains("EINTR"));
}
