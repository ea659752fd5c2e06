//! Cuts beside a program that rewrites a file in place.

use std::time::Duration;

use super::*;
use crate::files::cut::Urgency;

/// A replica whose latest save has `orders` and `app.log`, and a program in its directory.
fn shop() -> (Replica, Program) {
    let mut replica = Replica::new();
    for name in ["orders", "app.log"] {
        fs::write(replica.path(name), "tea").unwrap();
    }
    replica.save();
    let program = replica.run(INTERPRETER);
    (replica, program)
}

#[test]
fn a_file_is_not_saved_until_its_rewrite_has_ended() {
    for start in [
        "f = open('orders', 'w')",
        "f = open('orders', 'w+')",
        "f = open('orders', 'r+'); f.truncate(0)",
        "os.remove('orders'); f = open('orders', 'w')",
        "f = open('orders', 'w'); f.write('longer than before'); f.flush()",
    ] {
        let (mut replica, mut program) = shop();
        program.ask(start);
        assert_eq!(replica.cut(), Ok(Cut::Deferred), "{start}");
        assert!(replica.tracker.is_due(&replica.shims));
        program.ask("f.write('tea, rice'); f.close()");
        replica.save_and_compare();
    }
}

#[test]
fn other_open_files_delay_nothing() {
    let (mut replica, mut program) = shop();
    for line in [
        "new = open('new', 'w'); new.write('a'); new.flush()",
        "new.write('b'); new.flush()",
        "log = open('app.log', 'w')",
        "f = open('orders', 'a'); f.write(', rice'); f.flush()",
        "f = open('orders', 'r+'); f.write('T'); f.flush()",
        "f.truncate(1)",
        "f.close(); open('orders', 'w').close()",
        "open('old', 'w').write('full')",
        "os.remove('old'); f = open('other', 'w')",
    ] {
        program.ask(line);
        replica.save_and_compare();
    }
}

#[test]
fn output_waits_only_once_for_a_file_that_stays_open() {
    let (mut replica, mut program) = shop();
    program.ask("f = open('orders', 'w')");
    replica.tracker.urgency = Urgency::HoldsOutput;
    assert_eq!(replica.cut(), Ok(Cut::Deferred));
    std::thread::sleep(Duration::from_secs(1));
    replica.save_and_compare();
    for _ in 0..2 {
        program.ask("f.write('more'); f.flush()");
        replica.save_and_compare();
    }
}

#[test]
fn no_cut_of_a_busy_program_has_half_a_file() {
    let (mut replica, _) = shop();
    let mut program = replica.run(
        "import time\nprint()\nfor n in range(1 << 60):\n with open('orders', 'w') as file:\n  \
         for part in ['[', str(n), ']']: file.write(part); file.flush()\n time.sleep(n % 4 / 1000)",
    );
    program.ask("");
    let mut saves = 0;
    while saves < 200 {
        // A writer that this machine has stalled would use up the wait for a file that has its former size.
        let began = std::time::Instant::now();
        let mut cut = Ok(Cut::Deferred);
        while cut == Ok(Cut::Deferred) {
            cut = replica.cut();
        }
        if matches!(cut.unwrap(), Cut::Taken(_)) {
            let has_waited = began.elapsed() >= Duration::from_secs(1);
            replica.send();
            let saved = fs::read_to_string(replica.restore().join("orders")).unwrap();
            assert!(saved.ends_with(']') || has_waited, "{saved:?}");
            saves += 1;
        }
    }
}
