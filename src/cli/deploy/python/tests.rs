use std::{fs, path::Path};

use tempfile::TempDir;

use super::{
    PythonProject, cache, embedded, install, layout,
    project::Source,
    target::{Libc, Target, most_common},
    version::{Range, Version},
};

fn directory(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

fn detect(dir: &Path) -> PythonProject {
    PythonProject::detect(dir, None).unwrap().unwrap()
}

fn error(files: &[(&str, &str)]) -> String {
    format!(
        "{:?}",
        PythonProject::detect(directory(files).path(), None).unwrap_err()
    )
}

fn target(minor: u32, libc: Libc) -> Target {
    Target {
        python: Version(minor),
        arch: "x86_64".into(),
        libc,
    }
}

#[test]
fn the_embedded_files_are_those_of_the_package() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("python");
    let files = fs::read_dir(dir.join("src/quorate"))
        .unwrap()
        .flatten()
        .filter(|one| one.path().is_file());
    let mut names: Vec<_> = files.map(|one| one.file_name().into_string().unwrap()).collect();
    names.sort();
    assert_eq!(
        names,
        embedded::FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>()
    );
    let manifest = fs::read_to_string(dir.join("pyproject.toml")).unwrap();
    assert!(manifest.contains(&format!("requires-python = \">={}\"", embedded::OLDEST_PYTHON)));
}

#[test]
fn requirements_files_are_expanded_and_quorate_is_left_out() {
    let dir = directory(&[
        (
            "requirements.txt",
            "\u{feff}# web\r\nFast_API[all]>=1 \\\r\n ; os_name=='posix' # why\n-e .\n-r more/base.txt",
        ),
        (
            "more/base.txt",
            "Quorate>=0.2\n-c pins.txt\n./x-1-py3-none-any.whl",
        ),
    ]);
    let project = detect(dir.path());
    assert!(project.requires("fast-api") && project.uses_quorate() && !project.requires("x"));
    let pins = format!("-c file://{}/more/pins.txt", project.root.display());
    let expected = [
        "Fast_API[all]>=1   ; os_name=='posix'",
        &pins,
        "./x-1-py3-none-any.whl",
    ];
    assert_eq!(project.third_party().collect::<Vec<_>>(), expected);
}

#[test]
fn invalid_projects_are_explained() {
    assert!(error(&[("requirements.txt", "-r requirements.txt")]).contains("cycle"));
    assert!(error(&[("requirements.txt", "-r gone.txt")]).contains("gone.txt"));
    assert!(error(&[("pyproject.toml", "[project]\ndependencies = 3")]).contains("pyproject.toml"));
    assert!(error(&[("pyproject.toml", "[tool.poetry.dependencies]\nsix = '*'")]).contains("poetry export"));
    assert!(error(&[("pyproject.toml", "[project.scripts]\n'../x' = 'a:b'")]).contains("is not valid"));
    assert!(error(&[("a.py", "# /// script\n# dependencies = [\n# ///")]).contains("a.py"));
    let other = directory(&[("pyproject.toml", "[tool.quorate]"), ("index.js", "")]);
    assert!(PythonProject::detect(other.path(), None).unwrap().is_none());
}

#[test]
fn a_lock_file_must_match_its_project() {
    let lock = r#"
        [[package]]
        name = "app"
        source = { virtual = "app" }
        metadata.requires-dist = [{ name = "six", specifier = ">=1,<2" }, { name = "x", marker = "extra == 'y'" }]
        [[package]]
        name = "six"
        version = "1.16.0"
        source = { registry = "https://pypi.org/simple" }"#;
    let read = |name: &str, dependencies: &str| {
        let manifest = format!("[project]\nname = '{name}'\ndependencies = [{dependencies}]");
        let dir = directory(&[("uv.lock", lock), ("app/pyproject.toml", &manifest)]);
        PythonProject::detect(&dir.path().join("app"), None).map(|project| project.unwrap().source)
    };
    let Ok(Source::Lock(found)) = read("App", "'six <2, >= 1', 'quorate'") else {
        panic!("the lock file of the workspace was not accepted");
    };
    assert_eq!(found.pins().unwrap(), ["six==1.16.0"]);
    for stale in ["'six>=1.17'", "'six>=1,<2', 'idna'", ""] {
        assert!(
            format!("{:?}", read("app", stale)).contains("out of date"),
            "{stale}"
        );
    }
    assert!(matches!(read("unrelated", "'idna'"), Ok(Source::Pyproject)));
}

#[test]
fn other_extras_and_a_new_range_make_a_lock_file_stale() {
    let lock = "[[package]]\nname = 'app'\nsource = { virtual = 'app' }\n\
        metadata.requires-dist = [{ name = 'web', extras = ['a-b', 'c'] }]";
    for (dependency, workspace, is_current) in [
        ("web[c, A_b]", "", true),
        ("web[c]", "", false),
        ("web", "", false),
        ("web[a-b,c]>=2", "", false),
        ("web[a-b,c]>=2", "tool.uv.sources.Web.path = 'web'", true),
    ] {
        let manifest = format!("[project]\nname = 'app'\ndependencies = ['{dependency}']");
        let dir = directory(&[
            ("uv.lock", lock),
            ("pyproject.toml", workspace),
            ("app/pyproject.toml", &manifest),
        ]);
        let found = PythonProject::detect(&dir.path().join("app"), None);
        assert_eq!(found.is_ok(), is_current, "{dependency} {workspace}");
    }
}

#[test]
fn imports_of_quorate_are_found() {
    for (code, expected) in [
        ("import os, quorate as q", true),
        ("def f():\n    from quorate._hub import x", true),
        ("import quorate_tools\n# import quorate", false),
    ] {
        let dir = directory(&[
            ("main.py", ""),
            ("app/a.py", code),
            ("env/pyvenv.cfg", ""),
            ("env/b.py", "import quorate"),
        ]);
        assert_eq!(detect(dir.path()).uses_quorate(), expected, "{code}");
    }
}

#[test]
fn the_cache_key_changes_with_dependencies_but_not_with_code() {
    let script =
        |wheel: &str, code: &str| format!("# /// script\n# dependencies = ['./{wheel}']\n# ///\n{code}");
    let dir = directory(&[("a.py", &script("a.whl", "")), ("a.whl", "1")]);
    let key = |minor| detect(dir.path()).cache_key(Some(&target(minor, Libc::Musl)), false, false);
    let first = key(12);
    fs::write(dir.path().join("a.py"), script("a.whl", "print()")).unwrap();
    assert_eq!(key(12), first);
    assert_ne!(key(13), first);
    let by_pip = detect(dir.path()).cache_key(Some(&target(12, Libc::Musl)), false, true);
    assert_ne!(by_pip, first);
    assert_eq!(
        cache::variables("a @ https://x/${PATH}/$HOME/${QUORATE_UNSET}/${}/${"),
        [std::env::var_os("PATH"), None, None]
    );
    fs::write(dir.path().join("a.whl"), "rebuilt").unwrap();
    assert_ne!(key(12), first);
}

#[test]
fn ranges_are_evaluated_by_minor_version() {
    for (range, allowed) in [
        (">=3.11.4, <3.13", &[11, 12][..]),
        ("~=3.12", &[12, 13]),
        ("~=3.11.2", &[11]),
        ("==3.12.*", &[12]),
        (">3.10,!=3.12.*", &[10, 11, 13]),
        ("", &[10, 11, 12, 13]),
    ] {
        let found: Vec<_> = (10..14)
            .filter(|minor| Range(range.into()).allows(Version(*minor)))
            .collect();
        assert_eq!(found, allowed, "{range}");
    }
    assert_eq!(
        (Range("<4".into()).oldest(), Range(">=3.9".into()).oldest()),
        (None, Some(Version(9)))
    );
}

#[test]
fn the_target_comes_from_most_containers_or_from_the_image() {
    let all = [
        (11, Libc::Glibc(36)),
        (11, Libc::Glibc(31)),
        (11, Libc::Musl),
        (13, Libc::Glibc(40)),
    ];
    let all = all.map(|(minor, libc)| target(minor, libc));
    assert_eq!(most_common(all.iter()), Some(target(11, Libc::Glibc(31))));
    assert_eq!(most_common(all[1..].iter()), Some(target(13, Libc::Glibc(40))));
    for (image, expected) in [
        ("python:3.12-slim", Some(target(12, Libc::Glibc(28)))),
        (
            "host:5000/library/python:3.13.1-alpine3.20@sha256:00",
            Some(target(13, Libc::Musl)),
        ),
        (
            "ghcr.io/astral-sh/uv:python3.11-bookworm",
            Some(target(11, Libc::Glibc(28))),
        ),
        ("python:3-slim", None),
        ("alpine:3.20", None),
    ] {
        assert_eq!(Target::of_image(image, None, "x86_64"), expected, "{image}");
    }
}

#[test]
fn only_native_wheels_constrain_the_platform() {
    let terms = |wheels: &[&str]| {
        let wheels: Vec<_> = wheels
            .iter()
            .map(|tags| tags.split('.').map(str::to_owned).collect())
            .collect();
        target(12, Libc::Glibc(28)).constraints(&wheels).join(",")
    };
    let python = "interpreter/python3>=3.12,interpreter/python3<=3.12";
    assert_eq!(terms(&["any"]), python);
    let native = terms(&[
        "any",
        "manylinux2014_x86_64.manylinux_2_28_x86_64",
        "manylinux_2_24_x86_64",
    ]);
    assert_eq!(
        native,
        format!("{python},platform/arch=x86_64,platform/glibc>=2.24")
    );
}

#[test]
fn python_shebangs_are_made_relocatable() {
    let expected = Some(b"#!/usr/bin/env python3\na\nb\nc\nd\n".to_vec());
    assert_eq!(
        layout::relocated(b"#!/home/a/bin/python3.12\na\nb\nc\nd\n"),
        expected
    );
    let long = b"#!/bin/sh\n'''exec' '/a b/python' \"$0\" \"$@\"\n' '''\na\nb\nc\nd\n";
    assert_eq!(layout::relocated(long), expected);
    assert_eq!(layout::relocated(b"#!/bin/sh\nexec python\n"), None);
}

#[test]
fn the_package_without_a_wheel_is_named() {
    for (output, expected) in [
        (
            "Because docopt==0.6.2 has no usable wheels and you",
            Some("docopt"),
        ),
        (
            "Because torch==2.0 has no wheels with a matching platform tag",
            Some("torch"),
        ),
        (
            "Building source distributions is disabled, but attempted to build `foo`",
            Some("foo"),
        ),
        (
            "ERROR: No matching distribution found for docopt==0.6.2",
            Some("docopt"),
        ),
        (
            "WARNING: Retrying (Retry(total=0))\nERROR: No matching distribution found for six",
            None,
        ),
    ] {
        assert_eq!(install::without_wheel(output).as_deref(), expected, "{output}");
    }
}
