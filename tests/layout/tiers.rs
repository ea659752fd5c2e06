//! Checks the rules of the tiers that can be read from the source.

use std::fs;

use super::root;

/// A test that returns early without its tool counts as passed. It must be in a tier that has the tool, and fail without it.
#[test]
fn no_test_skips_itself() {
    let signs = [
        "var_os(\"CI\")",
        "\"CI\" not in",
        "!(\"skipped",
        "SkipTest",
        "skipTest(",
        "@unittest.skip",
    ];
    let mut dirs = Vec::from(
        [
            "src",
            "tests",
            "jepsen/src",
            "jepsen/tests",
            "benches",
            "python/tests",
        ]
        .map(|dir| root().join(dir)),
    );
    while let Some(dir) = dirs.pop() {
        for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|end| end == "rs" || end == "py")
                && !path.ends_with(file!())
            {
                let text = fs::read_to_string(&path).unwrap();
                let sign = signs.iter().find(|sign| text.contains(*sign));
                assert_eq!(sign, None, "{}: see docs/contributing/testing.md", path.display());
            }
        }
    }
}
