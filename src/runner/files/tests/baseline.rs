//! The check that lets output pass without a cut, and the logs that it does not wait for.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::json;

use super::{
    unseen_writes::{SETTLE, with_mapper},
    *,
};
use crate::files::{
    changes::file_system::{FileSystems, may_be_in_memory},
    cut::Urgency,
    kept::scope::Scope,
};

/// Saves until output passes without a cut, and returns whether it does. That depends on the file system if a file is open.
fn settle(replica: &mut Replica) -> bool {
    (0..50).any(|_| {
        sleep(SETTLE);
        replica.save();
        replica.is_saved()
    })
}

fn trusts_stamps(replica: &Replica) -> bool {
    !FileSystems::of(&[&replica.path("")]).keeps_pages_writable
        && !may_be_in_memory(&fs::File::open(replica.path("data")).unwrap())
}

#[test]
fn every_kind_of_change_is_noticed() {
    let (mut replica, mut program) = with_mapper();
    for line in [
        "open('data', 'r+').write('a')",
        "os.mkdir('dir')",
        "os.symlink('data', 'dir/link')",
        "os.chmod('data', 0o600)",
        "os.link('data', 'other'); open('other', 'r+').write('b'); os.remove('other')",
        "open('data-wal', 'w').write('c')",
        "os.remove('data-wal'); open('data-wal', 'w').close(); os.remove('data-wal')",
        "os.rename('data', 'dir/data')",
        "[open(f'dir/{number}', 'w') for number in range(300)]",
        "os.remove('dir/data')",
        "os.rename('../state', '../moved'); os.mkdir('../state')",
    ] {
        assert!(settle(&mut replica), "{line}");
        program.ask(line);
        assert!(!replica.is_saved(), "{line}");
    }
}

#[test]
fn a_write_through_a_new_mapping_is_noticed() {
    let (mut replica, mut program) = with_mapper();
    // The runner's own `open` must be too old to count.
    sleep(Duration::from_millis(2100));
    assert!(settle(&mut replica));
    program.ask("page = mapped(os.open('data', os.O_RDWR)); put(page)");
    assert!(!replica.is_saved());
    if trusts_stamps(&replica) {
        assert!(settle(&mut replica));
        sleep(Duration::from_millis(2100));
        assert!(settle(&mut replica));
        program.ask("put(page)");
        assert!(!replica.is_saved());
    }
}

#[test]
fn a_cut_counts_only_once_it_is_saved() {
    let (mut replica, mut program) = with_mapper();
    assert!(settle(&mut replica));
    program.ask("open('data', 'r+').write('a')");
    sleep(SETTLE);
    assert!(matches!(replica.cut(), Ok(Cut::Taken(_))) && !replica.is_saved());
    let witness = replica.tracker.witness().upgrade().unwrap();
    let requested = Instant::now();
    program.ask("open('data').read()");
    assert!(witness.is_unchanged_since(requested));
    program.ask("open('data', 'r+').write('b')");
    assert!(!witness.is_unchanged_since(requested));
}

#[test]
fn a_reader_of_sqlite_needs_no_cut_and_its_database_is_not_read_again() {
    for mode in ["wal", "delete"] {
        let (mut replica, mut program) = with_mapper();
        program.ask("import sqlite3");
        program.ask(&format!(
            "db = sqlite3.connect('db'); db.executescript('pragma journal_mode={mode}; create table t(x)'); db.close()"
        ));
        let read = "db = sqlite3.connect('db'); db.execute('select * from t').fetchall(); db.close()";
        for _ in 0..2 {
            program.ask(read);
            assert!(settle(&mut replica));
        }
        program.ask(read);
        assert_eq!(replica.is_saved(), trusts_stamps(&replica), "{mode}");
        assert_eq!(replica.cut(), Ok(Cut::Unchanged));
        assert_eq!(
            replica.tracker.scanner.recently_read.is_empty(),
            trusts_stamps(&replica),
            "{mode}"
        );
    }
}

/// Starts to track a replica with the default `sync`.
fn track_with_logs(replica: &mut Replica, files: serde_json::Value) {
    let spec =
        json!({"name": "a", "checkpoint": {"directory": true}, "sync_by_default": true, "files": files});
    let scope = Scope::of(
        &serde_json::from_value(spec).unwrap(),
        replica.home.path(),
        |_| PathBuf::new(),
    );
    replica.tracker = Tracker::new(
        &replica.watcher,
        &replica.path(""),
        scope.unwrap(),
        Tree::default(),
        true,
    );
    replica.tracker.urgency = Urgency::HoldsOutput;
}

#[test]
fn a_file_that_is_only_named_like_a_log_holds_output() {
    let append = "fd = os.open('orders.log', os.O_WRONLY | os.O_APPEND)";
    let update = "fd = os.open('orders.log', os.O_RDWR | os.O_APPEND)";
    let map = "import mmap; view = libc.mmap(None, c.c_size_t(4096), 1, mmap.MAP_SHARED, os.open('orders.log', 0), c.c_long(0))";
    let reopen = format!("os.close(fd); {append}");
    let listed = json!({"keep": false, "logs": ["*.log"]});
    for (files, steps, is_data) in [
        (json!(null), vec![append], false),
        (json!(null), vec![update], true),
        (json!(null), vec![append, map], true),
        (json!(null), vec![append, update], true),
        (json!(null), vec![update, &reopen], true),
        (listed, vec![update], false),
    ] {
        let (mut replica, mut program) = with_mapper();
        fs::write(replica.path("orders.log"), "").unwrap();
        // The new tracker would otherwise get this event, and count it as the file's first write.
        replica.save();
        replica.chain = Chain::default();
        track_with_logs(&mut replica, files.clone());
        assert!(settle(&mut replica));
        replica.tracker.logs_due = Instant::now() + Duration::from_secs(3600);
        for (at, step) in steps.iter().enumerate() {
            program.ask(&format!("{step}; os.write(fd, b'x')"));
            // No inspection has seen this descriptor yet.
            assert!(at > 0 || !files.is_null() || !replica.is_saved(), "{steps:?}");
            replica.save();
        }
        program.ask("os.write(fd, b'x')");
        assert!(!is_data || !replica.is_saved(), "{steps:?}");
        replica.save();
        let saved = fs::read(replica.restore().join("orders.log")).unwrap();
        assert_eq!(saved.len() == steps.len() + 1, is_data, "{steps:?}");
    }
}

#[test]
fn a_log_that_is_opened_for_each_write_holds_output_once_it_is_overwritten() {
    for (mode, is_data) in [("a", false), ("w", true), ("r+", true)] {
        let (mut replica, mut program) = with_mapper();
        fs::write(replica.path("orders.log"), "[]").unwrap();
        replica.save();
        replica.chain = Chain::default();
        track_with_logs(&mut replica, json!(null));
        assert!(settle(&mut replica));
        replica.tracker.logs_due = Instant::now() + Duration::from_secs(3600);
        program.ask(&format!("open('orders.log', '{mode}').write('[1]')"));
        // The write joins the save of another file.
        program.ask("open('data', 'r+').write('a')");
        assert!(settle(&mut replica));
        program.ask(&format!("open('orders.log', '{mode}').write('[1, 2]')"));
        assert_eq!(replica.is_saved(), !is_data, "{mode}");
    }
}

#[test]
fn a_commit_is_not_cut_alone_if_a_log_was_written_before_it_was_read() {
    let mut replica = Replica::new();
    track_with_logs(&mut replica, json!({"keep": false, "logs": ["*.log"]}));
    let append = |replica: &Replica, name| {
        let file = fs::File::options()
            .create(true)
            .append(true)
            .open(replica.path(name));
        file.unwrap().write_all(b"x").unwrap();
    };
    append(&replica, "access.log");
    assert!(settle(&mut replica));
    let previous = replica.tracker.recent_baseline().unwrap();
    let is_alone = |replica: &Replica| {
        replica
            .tracker
            .extend_baseline(&previous, "db-wal".as_ref())
            .is_some()
    };
    assert!(is_alone(&replica));
    append(&replica, "access.log");
    assert!(!is_alone(&replica));
}

#[test]
fn a_log_is_saved_later_and_holds_no_output() {
    let mut replica = Replica::new();
    track_with_logs(&mut replica, json!(null));
    fs::create_dir(replica.path("raft.log")).unwrap();
    let [log, others @ ..] = ["access.log", "000003.log", "raft.log/data"];
    let append = |replica: &Replica, name| {
        let file = fs::File::options()
            .create(true)
            .append(true)
            .open(replica.path(name));
        file.unwrap().write_all(b"x").unwrap();
    };
    let saved = |replica: &mut Replica, name| fs::read(replica.restore().join(name)).unwrap().len();
    for name in others.into_iter().chain([log]) {
        append(&replica, name);
    }
    assert!(settle(&mut replica));
    replica.tracker.logs_due = Instant::now() + Duration::from_secs(3600);
    for (size, name) in (1..).zip(others) {
        append(&replica, log);
        assert!(settle(&mut replica));
        append(&replica, log);
        assert!(replica.is_saved());
        assert_eq!(saved(&mut replica, log), 2 * size - 1);
        // The log joins the save of any other change.
        append(&replica, name);
        assert!(!replica.is_saved(), "{name}");
        replica.save();
        assert_eq!(
            [saved(&mut replica, name), saved(&mut replica, log)],
            [2, 2 * size + 1]
        );
    }
    append(&replica, log);
    assert_eq!(replica.cut(), Ok(Cut::Unchanged));
    replica.tracker.logs_due = Instant::now();
    assert!(replica.tracker.is_due(&replica.shims));
    replica.save();
    assert_eq!(saved(&mut replica, log), 6);

    replica.tracker.logs_due = Instant::now() + Duration::from_secs(3600);
    append(&replica, log);
    replica.save_last();
    assert_eq!(saved(&mut replica, log), 7);
}

#[test]
fn a_process_that_runs_and_writes_nothing_is_not_inspected_again() {
    let mut replica = Replica::new();
    replica.tracker.urgency = Urgency::MayReleaseOutput;
    fs::write(replica.path("data"), "....").unwrap();
    let mut program = replica.run(INTERPRETER);
    program.ask("pass");
    if settle(&mut replica) {
        program.ask("pass");
        assert!(!replica.tracker.is_due(&replica.shims));
    } else {
        assert!(!trusts_stamps(&replica));
    }
    program.ask("fd = os.open('data', os.O_RDWR); m = mmap.mmap(fd, 0); m[0] = 65");
    assert!(replica.tracker.is_due(&replica.shims));
}
