//! Saves that read only the new frames of an SQLite write-ahead log.

use std::{fs::File, os::unix::fs::FileExt};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::files::{
    changes::{Check, file_system::may_be_in_memory},
    cut::Urgency,
};

const CONNECT: &str = "import sqlite3; db = sqlite3.connect('file:db?psow=' + psow, uri=True, isolation_level=None); \
    db.executescript('pragma journal_mode=wal; pragma cache_size=4; create table if not exists t(x)')";
const INSERT: &str = "db.execute('insert into t values (randomblob(500))')";
const FRAME_BYTES: u64 = 24 + 4096;

/// Without `psow`, SQLite pads each commit to the end of a sector.
fn connect(replica: &Replica, psow: bool) -> Program {
    let mut program = replica.run(INTERPRETER);
    program.ask(&format!("psow = '{}'; {CONNECT}", u8::from(psow)));
    program
}

fn save_and_compare_log(replica: &mut Replica, step: &str) {
    replica.save();
    let [saved, own] = [replica.restore(), replica.path("")].map(|dir| fs::read(dir.join("db-wal")).unwrap());
    assert!(saved == own, "after {step}");
}

#[test]
fn a_log_is_saved_exactly_through_rollbacks_checkpoints_and_killed_writers() {
    let many = "db.executemany('insert into t values (randomblob(3000))', [()] * 12)";
    let rewrite = "db.execute('update t set x = randomblob(500) where rowid < 60')";
    let steps = [
        INSERT,
        INSERT,
        "db.execute('begin') if not db.in_transaction else db.execute('commit')",
        "db.rollback()",
        many,
        rewrite,
        "db.commit(); db.execute('pragma wal_checkpoint(restart)')",
        "db.commit(); db.execute('pragma wal_checkpoint(truncate)')",
        "kill",
    ];
    let mut replica = Replica::new();
    let mut random = StdRng::seed_from_u64(1);
    // This connection keeps the index, so a killed writer causes no recovery.
    let _reader = connect(&replica, true);
    let mut writer = connect(&replica, true);
    for _ in 0..120 {
        let step = steps[random.random_range(0..steps.len())];
        if step == "kill" {
            drop(writer);
            writer = connect(&replica, random.random());
        } else {
            writer.ask(step);
        }
        save_and_compare_log(&mut replica, step);
    }
}

#[test]
fn a_commit_that_never_reached_the_index_can_be_overwritten() {
    for psow in [true, false] {
        let mut replica = Replica::new();
        let mut program = connect(&replica, psow);
        for _ in 0..12 {
            program.ask(INSERT);
            replica.save();
        }
        let index = File::options().write(true).open(replica.path("db-shm")).unwrap();
        let before = fs::read(replica.path("db-shm")).unwrap();
        for rows in [20, 10, 1] {
            program.ask(&format!(
                "db.execute('insert into t values ' + ','.join(['(randomblob(3000))'] * {rows}))"
            ));
            save_and_compare_log(&mut replica, "a lost commit");
            // This is the index that a writer leaves if it is killed after its last frame.
            index.write_all_at(&before, 0).unwrap();
        }
    }
}

#[test]
fn only_the_tail_of_a_log_is_read_unless_it_was_replaced() {
    let mut replica = Replica::new();
    let mut program = connect(&replica, true);
    let fill = format!("for _ in range(200): {INSERT}");
    program.ask(&format!("{fill}; {INSERT}"));
    replica.save();
    program.ask(&format!("db.execute('pragma wal_checkpoint(restart)'); {INSERT}"));
    let earlier = fs::read(replica.path("db-wal")).unwrap();
    for step in [&fill, INSERT] {
        program.ask(step);
        save_and_compare_log(&mut replica, step);
    }
    program.ask(INSERT);
    let scanner = &mut replica.tracker.scanner;
    scanner.mark(Path::new("db-wal").into(), Check::Content);
    let read = scanner.scan().unwrap();
    assert!((1..10 * FRAME_BYTES).contains(&read), "{read}");

    // It has the same header, inode and size.
    let log = File::options().write(true).open(replica.path("db-wal")).unwrap();
    log.write_all_at(&earlier, 0).unwrap();
    save_and_compare_log(&mut replica, "an earlier copy");
}

#[test]
fn only_new_commits_may_follow_a_cut() {
    let mut replica = Replica::new();
    let mut program = connect(&replica, true);
    let restart = format!("db.execute('pragma wal_checkpoint(restart)'); {INSERT}");
    for (step, others, expected) in [
        (INSERT, &[][..], true),
        (INSERT, &["upload"], false),
        (&restart, &[], false),
    ] {
        for _ in 0..3 {
            program.ask(INSERT);
            replica.save();
        }
        let scanner = &mut replica.tracker.scanner;
        scanner.mark(Path::new("db-wal").into(), Check::Content);
        scanner.scan().unwrap();
        program.ask(step);
        for name in others.iter().chain(&["db-wal"]) {
            scanner.mark(Path::new(name).into(), Check::Content);
        }
        assert_eq!(scanner.has_only_newer_commits(), expected, "{step} {others:?}");
    }
    // A file that is read after the log may have been written after the commits that the draft lacks.
    replica.save();
    fs::write(replica.path("upload"), "new").unwrap();
    let scanner = &mut replica.tracker.scanner;
    scanner.mark(Path::new("upload").into(), Check::Content);
    scanner.scan().unwrap();
    scanner.mark(Path::new("db-wal").into(), Check::Content);
    assert!(!scanner.has_only_newer_commits());
}

#[test]
fn a_program_that_only_commits_is_not_paused() {
    let mut replica = Replica::new();
    replica.tracker.urgency = Urgency::HoldsOutput;
    let mut program = connect(&replica, true);
    program.ask(
        "db.executescript('pragma synchronous=off; pragma wal_autocheckpoint=0; insert into t values (0)')",
    );
    for _ in 0..3 {
        program.ask(INSERT);
        replica.save();
    }
    program.ask("import signal, time; signal.signal(signal.SIGCONT, lambda *_: open('../paused', 'w'))");
    program
        .ask("print(); [(db.execute('update t set x = random()'), time.sleep(0.0001)) for _ in range(5000)]");
    for _ in 0..20 {
        replica.save();
    }
    // On tmpfs, an open file may be written without an event.
    let is_in_memory = may_be_in_memory(&File::open(replica.path("")).unwrap());
    assert!(is_in_memory || !replica.home.path().join("paused").exists());
}

#[test]
fn a_busy_database_is_saved_with_every_earlier_commit_and_the_files_before_it() {
    let mut replica = Replica::new();
    replica.tracker.urgency = Urgency::HoldsOutput;
    let mut program = connect(&replica, true);
    // Every 50th row follows a file of its own. The number of rows is published outside the directory.
    let script = "import itertools\\ndb.execute('pragma synchronous=off')\\ndone = os.open('../done', os.O_WRONLY | os.O_CREAT)\\nprint()\\n\
        for n in itertools.count(1):\\n if n % 50 == 0: os.close(os.open(f'file-{n}', os.O_CREAT))\\n \
        db.execute('insert into t values (1)'); os.truncate(done, n); __import__('time').sleep(0.0002)";
    program.ask(&format!("exec(\"{script}\")"));
    let other = Replica::new();
    let mut checker = other.run(INTERPRETER);
    for _ in 0..25 {
        let committed = fs::metadata(replica.home.path().join("done")).unwrap().len();
        replica.save();
        checker.ask(&format!(
            "import sqlite3; os.chdir({:?}); db = sqlite3.connect('db'); \
             assert db.execute('pragma integrity_check').fetchall() == [('ok',)]; \
             rows, = db.execute('select count(*) from t').fetchone(); db.close(); \
             files = sum(name.startswith('file') for name in os.listdir()); \
             assert rows >= {committed} and rows // 50 <= files <= (rows + 1) // 50, (rows, files)",
            replica.export()
        ));
    }
}

#[test]
fn the_status_names_a_large_file_that_each_save_reads() {
    let mut replica = Replica::new();
    replica.tracker.urgency = Urgency::HoldsOutput;
    let file = File::create(replica.path("orders.db")).unwrap();
    file.write_all_at(crate::model::save::SQLITE_HEADER, 0).unwrap();
    file.write_all_at(&vec![0; 70 << 20], 100).unwrap();
    replica.save();
    for n in 1..=3 {
        assert_eq!(replica.tracker.scanner.slow_reads.note(), None);
        file.write_all_at(&[n], 1 << 20).unwrap();
        replica.save();
    }
    let note = replica.tracker.note().unwrap();
    assert!(
        note.contains("orders.db") && note.contains("journal_mode=WAL"),
        "{note}"
    );
    fs::remove_file(replica.path("orders.db")).unwrap();
    replica.save();
    assert_eq!(replica.tracker.scanner.slow_reads.note(), None);
}
