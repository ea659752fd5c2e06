//! What a process of this binary does when its terminal is closed.

use std::{
    io::{BufRead, BufReader},
    process::{ChildStdout, Command, Stdio},
};

use nix::sys::signal::Signal;

use crate::support::{QUORATE, process::Process};

/// A process that ends in order as managers and runners do, and says a line each 10 ms until then.
struct Agent {
    process: Process,
    lines: BufReader<ChildStdout>,
}

impl Agent {
    fn start(words: &[&str]) -> Self {
        let mut process = Process::spawn(
            Command::new(words[0])
                .args(&words[1..])
                .args(["example-agent", "--every", "10"])
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::null()),
        );
        let lines = process.stdout();
        let mut new = Self { process, lines };
        // From its first line on it deals with signals.
        new.says_more();
        new
    }

    fn says_more(&mut self) {
        let mut line = String::new();
        assert!(self.lines.read_line(&mut line).unwrap() > 0, "it has ended");
    }
}

#[test]
fn a_closed_terminal_ends_a_process_in_order() {
    // These tests may run under `nohup` themselves, which children inherit.
    let mut agent = Agent::start(&["env", "--default-signal=HUP", QUORATE]);
    // The shell and the kernel both say it.
    agent.process.signal(Signal::SIGHUP);
    agent.process.signal(Signal::SIGHUP);
    assert_eq!(agent.process.wait().code(), Some(0));
}

#[test]
fn under_nohup_a_process_outlives_its_terminal() {
    let mut agent = Agent::start(&["nohup", QUORATE]);
    agent.process.signal(Signal::SIGHUP);
    for _ in 0..20 {
        agent.says_more();
    }
    agent.process.signal(Signal::SIGTERM);
    assert_eq!(agent.process.wait().code(), Some(0));
}
