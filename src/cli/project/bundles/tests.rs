//! Selecting a project's files, and packing them.

use std::{cell::Cell, fs, os::unix::fs::symlink, path::Path};

use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::project::fixture::{assert_fails, project, tree};

const KEY: &str = "-----BEGIN EC PRIVATE KEY-----\nAAAA\n-----END EC PRIVATE KEY-----\n";

fn packed(tree: &TempDir, path: &str) -> Result<Code, CliError> {
    let project = project(tree, path)?;
    let dir = project.code_dir()?;
    pack::pack_code(&dir, None, None, || project.code(&dir))
}

fn bundled(tree: &TempDir, path: &str) -> String {
    let code = packed(tree, path).unwrap();
    let names: Vec<_> = code.listing.files().map(Path::to_string_lossy).collect();
    names.join(" ")
}

#[test]
fn ignore_files_caches_and_credentials_are_left_out() {
    let tree = tree(&[
        ("../.gitignore", "*.log\n"),
        (".gitignore", "data/\ngenerated.py\n"),
        (".quorateignore", "tests/\n!generated.py\n"),
        (
            "quorate.toml",
            "include = ['data/*/*.json', 'config', 'config/.env']",
        ),
        ("../.git/info/exclude", "notes.md\n"),
        ("notes.md", ""),
        (".streamlit/secrets.toml", ""),
        ("main.py", ""),
        ("generated.py", ""),
        ("debug.log", ""),
        ("tests/test.py", ""),
        ("data/a/model.json", ""),
        ("data/a/raw.csv", ""),
        ("config/.env", ""),
        ("config/tls.key", KEY),
        ("lib/__pycache__/x.pyc", ""),
        ("env/pyvenv.cfg", ""),
        ("target/CACHEDIR.TAG", ""),
        ("quorate-dev/admin.token", ""),
        ("quorate-dev/endpoints", ""),
        (".env", ""),
        (".env.example", ""),
        ("ca.pem", "-----BEGIN CERTIFICATE-----\n"),
        ("deploy_key", KEY),
    ]);
    let expected = ".env.example ca.pem config/.env data/a/model.json generated.py main.py";
    assert_eq!(bundled(&tree, "shop"), expected);
    let credentials = packed(&tree, "shop").unwrap().listing.credentials;
    assert_eq!(
        json!(credentials),
        json!([".env", ".streamlit/secrets.toml", "config/tls.key", "deploy_key"])
    );
    assert_eq!(bundled(&tree, "shop/generated.py"), "generated.py");
    assert_eq!(bundled(&tree, "shop/data"), "a/model.json a/raw.csv");
}

#[test]
fn a_repository_has_one_name_without_credentials() {
    for url in [
        "https://me:secret@git.example/acme/shop.git",
        "git@git.example:acme/shop",
        "ssh://git@git.example/acme/shop/",
    ] {
        assert_eq!(git::repository(url), "git.example/acme/shop");
    }
}

#[test]
fn wildcards_include_no_credentials_and_no_files_of_tools() {
    let tree = tree(&[
        (".gitignore", "*"),
        ("quorate.toml", "include = ['**', 'named.p8']"),
        (".env", ""),
        (".hg/store/data", ""),
        ("__pycache__/x.pyc", ""),
        (
            "account.json",
            r#"{"private_key": "-----BEGIN PRIVATE KEY-----\nAAAA"}"#,
        ),
        ("schema.json", r#"{"private_key": "string"}"#),
        ("key.bak", KEY),
        ("key.p8", KEY),
        ("key.txt", KEY),
        ("named.p8", KEY),
    ]);
    assert_eq!(bundled(&tree, "shop"), "named.p8 schema.json");
}

#[test]
fn the_same_files_give_the_same_bundle() {
    let files = [("a/b", "1"), ("a.txt", "2"), ("z", "3")];
    let reversed: Vec<_> = files.into_iter().rev().collect();
    let (one, other) = (tree(&files), tree(&reversed));
    let file = fs::File::open(other.path().join("shop/z")).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    let blob = |tree| packed(tree, "shop").unwrap().archive.blob;
    assert_eq!(blob(&one), blob(&other));
    fs::write(other.path().join("shop/z"), "4").unwrap();
    assert_ne!(blob(&one), blob(&other));
}

#[test]
fn an_outside_link_is_rejected_unless_it_is_included() {
    let tree = tree(&[("main.py", ""), ("../lib/shared.py", "")]);
    let at = |name: &str| tree.path().join("shop").join(name);
    symlink("main.py", at("alias.py")).unwrap();
    symlink("../lib", at("lib")).unwrap();
    assert_fails(packed(&tree, "shop"), "leads outside the bundle");
    fs::write(at("quorate.toml"), "include = ['lib']").unwrap();
    assert_eq!(bundled(&tree, "shop"), "alias.py lib/shared.py main.py");
}

#[test]
fn a_file_that_changes_is_packed_again_and_then_reported() {
    let tree = tree(&[("log", "")]);
    let project = project(&tree, "shop").unwrap();
    let dir = &project.location.root;
    let pack_with = |changes: usize| {
        let left = Cell::new(changes);
        pack::pack_code(dir, None, None, || {
            let listing = project.code(dir);
            if left.get() > 0 {
                fs::write(
                    dir.join("log"),
                    "x".repeat(changes * left.replace(left.get() - 1)),
                )
                .unwrap();
            }
            listing
        })
    };
    assert_eq!(
        pack_with(1).unwrap().archive.blob,
        pack_with(0).unwrap().archive.blob
    );
    assert_fails(pack_with(9), "changed while it was read");
}

#[test]
fn a_module_that_was_compiled_for_macos_is_found() {
    let tree = tree(&[("main.js", "")]);
    let dir = tree.path().join("shop");
    let found = |name: &str, content: &[u8]| {
        fs::write(dir.join(name), content).unwrap();
        let listing = packed(&tree, "shop").unwrap().listing;
        built_for_macos(&dir, &listing).map(Path::to_owned)
    };
    assert_eq!(found("server", b"\x7fELF"), None);
    assert_eq!(found("Main.class", b"\xca\xfe\xba\xbe"), None);
    assert_eq!(
        found("sqlite.node", b"\xcf\xfa\xed\xfe"),
        Some("sqlite.node".into())
    );
}
