//! Checks that `make help` describes every target of the Makefile.

use std::{collections::BTreeSet, fs, process::Command};

use crate::reference::root;

const MAX_LINE: usize = 100;

#[test]
fn make_help_describes_every_target() {
    let output = Command::new("make")
        .args(["--no-print-directory", "help"])
        .env_remove("MAKEFLAGS")
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let described: BTreeSet<_> = help
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split_once(' '))
        .map(|(target, _summary)| target)
        .collect();

    let makefile = fs::read_to_string(root().join("Makefile")).unwrap();
    let is_name = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let targets: BTreeSet<_> = makefile
        .lines()
        .filter_map(|line| Some(line.split_once(':')?.0))
        .filter(is_name)
        .collect();

    assert!(targets.contains("test"), "{targets:?}");
    assert_eq!(described, targets, "each target needs a `##` line above it");
    for line in help.lines() {
        assert!(line.len() <= MAX_LINE, "shorten this summary: {line}");
    }
}
