//! Every entry that the manual of the last release shows still exists, with the same type. Additions pass.
//!
//! `record.py` wrote the release's files. The same script reads today's build, so both sides are read alike.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

/// The type of each entry, by its name.
type Entries = BTreeMap<String, String>;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn parse(text: &str) -> Entries {
    let entry = |line: &str| {
        let (name, kind) = line.split_once('\t').expect("a name, a tab and a type");
        (name.to_owned(), kind.to_owned())
    };
    text.lines().map(entry).collect()
}

fn read(dir: &Path, part: &str) -> Entries {
    parse(&fs::read_to_string(dir.join(format!("{part}.tsv"))).unwrap())
}

fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join("tests/compat/surface")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let found: Vec<_> = paths
        .filter(|path| path.is_dir() && !path.ends_with("__pycache__"))
        .collect();
    assert!(!found.is_empty(), "no release is recorded");
    found
}

fn today(part: &str) -> Entries {
    let out = TempDir::new().unwrap();
    let output = Command::new("python3")
        .current_dir(root().join("tests/compat"))
        .args(["-B", "-m", "surface.record", "--only", part])
        .args([Path::new(env!("CARGO_BIN_EXE_quorate")), root(), out.path()])
        .output()
        .expect("python3 is installed");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{part} can't be read:\n{complaint}");
    read(out.path(), part)
}

fn breaks(released: &Entries, today: &Entries) -> Vec<String> {
    let broken = |(name, was): (&String, &String)| match today.get(name) {
        None => Some(format!("removed: {name}")),
        Some(now) if now != was => Some(format!("changed: {name}: was `{was}`, is `{now}`")),
        Some(_) => None,
    };
    released.iter().filter_map(broken).collect()
}

fn assert_kept(part: &str) {
    let today = today(part);
    for release in releases() {
        let released = read(&release, part);
        assert!(!released.is_empty(), "{} has no {part}", release.display());
        let broken = breaks(&released, &today);
        assert!(
            broken.is_empty(),
            "this build breaks {}/{part}.tsv; see tests/compat/README.md:\n{}",
            release.display(),
            broken.join("\n")
        );
    }
}

#[test]
fn the_openapi_description_is_kept() {
    assert_kept("openapi");
}

#[test]
fn the_local_api_is_kept() {
    assert_kept("local-api");
}

#[test]
fn verbs_and_flags_are_kept() {
    assert_kept("command-line");
}

#[test]
fn configuration_keys_are_kept() {
    assert_kept("configuration");
}

#[test]
fn environment_variables_are_kept() {
    assert_kept("environment");
}

#[test]
fn metrics_are_kept() {
    assert_kept("metrics");
}

#[test]
fn error_codes_are_kept() {
    assert_kept("error-codes");
}

#[test]
#[ignore = "make test-system: needs Redis"]
fn redis_keys_are_kept() {
    assert_kept("redis");
}

#[test]
fn python_names_and_signatures_are_kept() {
    assert_kept("python");
}

#[test]
fn removals_and_changes_are_breaks_and_additions_are_not() {
    let released = parse("kept\tgauge\nretyped\tgauge\ngone\tgauge\n");
    let today = parse("kept\tgauge\nretyped\tcounter\nnew\tgauge\n");
    assert_eq!(
        breaks(&released, &today),
        ["removed: gone", "changed: retyped: was `gauge`, is `counter`"]
    );
}
