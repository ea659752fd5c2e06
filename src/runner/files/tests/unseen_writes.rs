//! Writes that raise no event. These tests also run on overlayfs and tmpfs.

use std::time::Duration;

use proptest::{prelude::*, sample::select};

use super::*;
use crate::files::{
    changes::file_system::{FileSystems, may_be_in_memory},
    cut::Urgency,
};

/// Maps `data` without the second descriptor that Python's own module keeps. `put` writes a new value, after reading the old one.
const MAPPER: &str = r"
import ctypes as c, os, sys, threading, time
libc, count = c.CDLL(None), 0
libc.mmap.restype = c.c_void_p
def mapped(fd): return c.c_void_p(libc.mmap(None, c.c_size_t(4096), 3, 1, fd, c.c_long(0)))
def protect(page, access): libc.mprotect(page, c.c_size_t(4096), access)
def unmap(page): libc.munmap(page, c.c_size_t(4096))
def put(page):
    global count
    count += 1
    c.string_at(page, 8)
    c.memmove(page, b'%8d' % count, 8)
def serve():
    for line in sys.stdin:
        exec(line, globals())
        print()
serve()
";

/// Longer than the time in which a stamp settles.
pub(super) const SETTLE: Duration = Duration::from_millis(70);

pub(super) fn with_mapper() -> (Replica, Program) {
    let mut replica = Replica::new();
    fs::write(replica.path("data"), [b'.'; 4096]).unwrap();
    replica.save();
    replica.tracker.disable_sweeps();
    replica.tracker.urgency = Urgency::HoldsOutput;
    let program = replica.run(MAPPER);
    (replica, program)
}

/// Runs each line, and checks that a save has it when the file's time is no longer recent.
fn assert_saved(replica: &mut Replica, program: &mut Program, lines: &[&str]) {
    for line in lines {
        program.ask(line);
        std::thread::sleep(SETTLE);
        replica.save();
        let [saved, written] =
            [replica.restore(), replica.path("")].map(|dir| fs::read(dir.join("data")).unwrap());
        assert_eq!(saved[..8], written[..8], "{line}");
    }
}

#[test]
fn a_mapping_that_is_writable_only_for_a_moment() {
    let (mut replica, mut program) = with_mapper();
    program.ask("fd = os.open('data', os.O_RDWR); page = mapped(fd); os.close(fd)");
    assert_saved(
        &mut replica,
        &mut program,
        &["protect(page, 3); put(page); protect(page, 1)"; 4],
    );
}

#[test]
fn short_mappings_of_an_open_file() {
    let (mut replica, mut program) = with_mapper();
    program.ask("fd = os.open('data', os.O_RDWR)");
    assert_saved(
        &mut replica,
        &mut program,
        &["page = mapped(fd); put(page); unmap(page)"; 3],
    );
}

#[test]
fn a_mapping_that_no_inspection_has_seen() {
    let (mut replica, mut program) = with_mapper();
    // The cut reads the file for its close, as if the mapping had begun just after the inspection.
    let shims = std::mem::take(&mut replica.shims);
    program.ask("fd = os.open('data', os.O_RDWR); page = mapped(fd); os.close(fd)");
    replica.save();
    replica.shims = shims;
    assert_saved(&mut replica, &mut program, &["put(page); unmap(page)"]);
}

#[test]
fn a_file_that_was_opened_under_a_name_outside() {
    let (mut replica, mut program) = with_mapper();
    program.ask("os.remove('data'); fd = os.open('../outside', os.O_RDWR | os.O_CREAT); os.link('../outside', 'data')");
    let lines = [
        "os.pwrite(fd, b'a' * 4096, 0)",
        "os.pwrite(fd, b'b', 0)",
        "page = mapped(fd); put(page)",
        "put(page)",
    ];
    assert_saved(&mut replica, &mut program, &lines);
}

#[test]
fn a_process_whose_main_thread_has_exited() {
    let (mut replica, mut program) = with_mapper();
    program.ask("page = mapped(os.open('data', os.O_RDWR))");
    let exit = nix::libc::SYS_exit;
    program.ask(&format!(
        "threading.Thread(target=serve).start(); print(); libc.syscall({exit}, 0)"
    ));
    assert_saved(&mut replica, &mut program, &["put(page)"; 3]);
}

#[test]
fn an_untouched_mapping_is_not_read_again() {
    let (mut replica, mut program) = with_mapper();
    program.ask("page = mapped(os.open('data', os.O_RDWR))");
    let is_possible = !FileSystems::of(&[&replica.path("")]).keeps_pages_writable
        && !may_be_in_memory(&fs::File::open(replica.path("data")).unwrap());
    for _ in 0..2 {
        assert_saved(&mut replica, &mut program, &["put(page)"]);
        let is_unread = |_| {
            std::thread::sleep(SETTLE);
            replica.save();
            replica.tracker.scanner.recently_read.is_empty()
        };
        assert_eq!((0..if is_possible { 100 } else { 3 }).any(is_unread), is_possible);
    }
}

/// Each writes to `data` in one way. `fd` and `page` stay open and mapped in some cases, and are `None` in the others.
const WRITES: &[&str] = &[
    "f = os.open('data', os.O_RDWR); count += 1; os.pwrite(f, b'%8d' % count, 0); os.close(f)",
    "f = os.open('data', os.O_RDWR); p = mapped(f); os.close(f); put(p); time.sleep(0.003); put(p); unmap(p)",
    "f = os.open('data', os.O_RDWR); p = mapped(f); put(p); unmap(p); os.close(f)",
    "p = mapped(fd) if fd else None; p and (put(p), time.sleep(0.003), put(p), unmap(p))",
    "page and (protect(page, 3), put(page))",
    "page and (protect(page, 3), put(page), protect(page, 1))",
    "page and (protect(page, 3), (t := threading.Thread(target=put, args=[page])).start(), t.join())",
    "os.rename('data', 'moved'); page and (protect(page, 3), put(page)); os.rename('moved', 'data')",
    "page or (f := os.open('data', os.O_RDWR), page := mapped(f), os.close(f), put(page))",
    "fd = fd or os.open('data', os.O_RDWR); p = mapped(fd); put(p); unmap(p)",
    "fd = fd or os.open('data', os.O_RDWR)",
    "fd = fd and os.close(fd)",
    "f = os.open('data', os.O_RDWR); page = page or mapped(f); os.close(f)",
    "page and unmap(page); page = None",
];

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 32, max_shrink_iters: 32, ..ProptestConfig::default() })]

    /// Cuts race each write. Output after it passes at once or after the next cut, and the save must then have the write.
    #[test]
    fn the_save_after_a_write_has_it(steps in proptest::collection::vec((select(WRITES), any::<[bool; 2]>()), 10..30)) {
        let (mut replica, mut program) = with_mapper();
        program.ask("fd = page = None");
        for (line, [races, settles]) in steps {
            std::thread::scope(|scope| {
                let writing = scope.spawn(|| program.ask(line));
                while races && !writing.is_finished() {
                    replica.save();
                }
            });
            if !replica.is_saved() {
                replica.save();
            }
            let [saved, written] = [replica.restore(), replica.path("")].map(|dir| fs::read(dir.join("data")).unwrap());
            prop_assert_eq!(&saved[..8], &written[..8], "{}", line);
            if settles {
                std::thread::sleep(SETTLE);
                // The first cut cleans a mapping, and the second one can rely on that.
                replica.save();
                replica.save();
            }
        }
    }
}
