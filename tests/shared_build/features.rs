//! Checks that this package enables all features that the workspace uses. Its manifest explains why.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

/// Returns the features of each crate in a build, by its name and version.
fn features(options: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--format={p}|{f}|"])
        .args(options)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut crates = BTreeMap::<_, BTreeSet<_>>::new();
    for line in String::from_utf8(output.stdout).unwrap().lines() {
        if let [name, features, _] = line.split('|').collect::<Vec<_>>()[..] {
            crates
                .entry(name.to_owned())
                .or_default()
                .extend(features.split_terminator(',').map(str::to_owned));
        }
    }
    assert!(crates.len() > 100, "the dependencies were not listed");
    crates
}

#[test]
fn a_smaller_build_uses_the_same_features_as_the_workspace() {
    let workspace = features(&["--workspace"]);
    let one_test = features(&["--package=quorate-shared-build"]);
    let mut demo = features(&["--package=quorate-shared-build", "--edges=no-dev"]);
    // The demo has its own build of Quorate's crates, without the hooks and helpers of tests.
    demo.retain(|name, _| !name.starts_with("quorate"));
    for (name, enabled) in one_test.iter().chain(&demo) {
        assert_eq!(
            *enabled, workspace[name],
            "enable these features of {name} in tests/shared_build/Cargo.toml"
        );
    }
}
