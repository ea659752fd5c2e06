use std::{fs, path::Path};

use tempfile::TempDir;

use super::{
    PythonProject, cache, embedded,
    folders::Folder,
    indexes::{self, UserSettings},
    install, layout,
    target::{Libc, Target, most_common},
    version::{Range, Version},
    wheels::Wheel,
};

pub(super) fn directory(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

pub(super) fn detect(dir: &Path) -> PythonProject {
    PythonProject::detect(dir, None).unwrap().unwrap()
}

pub(super) fn error(files: &[(&str, &str)]) -> String {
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
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../python");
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
    assert!(error(&[("Pipfile", ""), ("Pipfile.lock", "<<<<<<< HEAD")]).contains("Pipfile.lock"));
    assert!(error(&[("pyproject.toml", "[project.scripts]\n'../x' = 'a:b'")]).contains("is not valid"));
    assert!(error(&[("a.py", "# /// script\n# dependencies = [\n# ///")]).contains("a.py"));
    let other = directory(&[("pyproject.toml", "[tool.quorate]"), ("index.js", "")]);
    assert!(PythonProject::detect(other.path(), None).unwrap().is_none());
}

#[test]
fn requirements_in_utf16_are_read() {
    let units = || "\u{feff}six==1.0\r\n".encode_utf16();
    let (little, big) = (
        units().flat_map(u16::to_le_bytes),
        units().flat_map(u16::to_be_bytes),
    );
    for bytes in [little.collect::<Vec<_>>(), big.collect()] {
        let dir = directory(&[]);
        fs::write(dir.path().join("requirements.txt"), bytes).unwrap();
        assert_eq!(detect(dir.path()).requirements, ["six==1.0"]);
    }
}

#[test]
fn files_that_are_not_read_are_named() {
    let setup = (
        "setup.py",
        "import setuptools\nsetuptools.setup(install_requires=['Flask>=2'])",
    );
    let listed = ("requirements.txt", "six");
    let cases: [(&[_], &str, &str); 7] = [
        (
            &[listed, ("Pipfile", ""), setup],
            "requirements.txt",
            "Pipfile setup.py",
        ),
        (&[("requirements.txt", "-e ."), setup], "requirements.txt", ""),
        (&[setup], "setup.py", ""),
        (&[("setup.py", "create_tables()")], "", ""),
        (
            &[
                ("pyproject.toml", "project.dependencies = ['a']"),
                listed,
                ("pdm.lock", ""),
            ],
            "pyproject.toml",
            "requirements.txt pdm.lock",
        ),
        (
            &[("pyproject.toml", "project.dynamic = ['dependencies']")],
            "pyproject.toml",
            "",
        ),
        (
            &[
                ("a.py", ""),
                ("environment.yml", ""),
                ("requirements/prod.txt", ""),
            ],
            "",
            "environment.yml requirements",
        ),
    ];
    for (files, used, unread) in cases {
        let project = detect(directory(files).path());
        let source = project.has_packages().then(|| project.source_name());
        let named: Vec<_> = project
            .unread
            .iter()
            .filter_map(|note| note.split(' ').next())
            .collect();
        assert_eq!(source.unwrap_or_default(), used, "{files:?}");
        assert_eq!(named.join(" "), unread, "{files:?}");
    }
    assert!(detect(directory(&[setup]).path()).requires("flask"));
}

#[test]
fn the_preferred_python_is_read() {
    for (file, text, expected) in [
        ("app/.python-version", "# pinned\n3.12.4\n3.9", Some(12)),
        (".python-version", "cpython@3.13", Some(13)),
        ("app/runtime.txt", "python-3.10.2\r\n", Some(10)),
        ("app/Pipfile", "requires.python_version = '3.9'", Some(9)),
        ("app/.python-version", "my-venv", None),
    ] {
        let dir = directory(&[(".git/HEAD", ""), ("app/main.py", ""), (file, text)]);
        let found = detect(&dir.path().join("app")).preferred;
        assert_eq!(found.map(|(version, _)| version.0), expected, "{text}");
    }
}

#[test]
fn the_indexes_of_pip_and_of_the_project_are_passed_to_uv() {
    let files = [
        "[install]\nindex_url: http://corp/simple\n[download]\nno-index = true",
        "[global]\n# why\nindex-url = http://lower\nextra-index-url =\n  https://pypi.org/simple\n  http://b",
    ];
    let pip = indexes::pip_settings(&files.map(str::to_owned));
    let settings = UserSettings { pip, uv: Vec::new() };
    let passed = |requirements: &str| {
        let mut command = tokio::process::Command::new("uv");
        let project = detect(directory(&[("requirements.txt", requirements)]).path());
        settings.configure_uv(&project.indexes, &mut command);
        ["UV_INDEX", "UV_DEFAULT_INDEX"].map(|name| {
            let found = command.as_std().get_envs().find(|(key, _)| *key == name);
            found.unwrap().1.unwrap().to_str().unwrap().to_owned()
        })
    };
    assert_eq!(
        passed("a"),
        ["http://b http://corp/simple", "https://pypi.org/simple"]
    );
    assert_eq!(
        passed("-i http://own --extra-index-url=http://c\na"),
        ["http://c", "http://own"]
    );
    let login = indexes::with_login("http://corp/simple", Some("a@b".into()), Some("5%/".into()));
    assert_eq!(login, "http://a%40b:5%25%2F@corp/simple");
}

#[test]
fn a_native_build_must_suit_the_target() {
    let audit = |file: &str, symbols: &str, target: Target| {
        let dir = directory(&[
            ("x-1.dist-info/METADATA", "Name: x\nVersion: 1"),
            ("x-1.dist-info/WHEEL", "Tag: cp312-cp312-linux_x86_64"),
            ("x-1.dist-info/RECORD", &format!("{file},,\n../../bin/x,,")),
            (file, &format!("\x7fELF\0{symbols}\0")),
        ]);
        let mut wheel = Wheel::all(dir.path()).unwrap().remove(0);
        wheel
            .audit(dir.path(), &target)
            .unwrap()
            .map_or(Ok(wheel.platforms.concat()), Err)
    };
    let (file, symbols) = ("x.cpython-312-x86_64-linux-gnu.so", "GLIBC_2.34\0GLIBC_2.2.5");
    let tag = "manylinux_2_34_x86_64".to_owned();
    assert_eq!(audit(file, symbols, target(12, Libc::Glibc(36))), Ok(tag.clone()));
    assert_eq!(
        audit(file, symbols, target(12, Libc::Glibc(31))),
        Err(tag.clone())
    );
    assert_eq!(audit(file, symbols, target(12, Libc::Musl)), Err(tag));
    assert_eq!(
        audit(file, "", target(11, Libc::Glibc(36))),
        Err("Python 3.12".into())
    );
    assert!(audit("x.abi3.so", "libc.musl-x86_64.so.1", target(13, Libc::Musl)).is_ok());
    let arm = Target {
        arch: "aarch64".into(),
        ..target(12, Libc::Glibc(36))
    };
    assert!(audit(file, "", arm).is_err());
}

#[test]
fn a_folder_changes_with_its_sources_only() {
    let dir = directory(&[("a.py", ""), ("env/pyvenv.cfg", ""), ("__pycache__/a.pyc", "")]);
    let folder = Folder::of(dir.path());
    for (file, is_unchanged) in [("env/b.py", true), ("__pycache__/a.pyc", true), ("a.py", false)] {
        fs::write(dir.path().join(file), "changed").unwrap();
        assert_eq!(folder.is_unchanged(), is_unchanged, "{file}");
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
    let key = |minor| {
        detect(dir.path()).cache_key(
            Some(&target(minor, Libc::Musl)),
            &UserSettings::default(),
            false,
            false,
        )
    };
    let first = key(12);
    fs::write(dir.path().join("a.py"), script("a.whl", "print()")).unwrap();
    assert_eq!(key(12), first);
    assert_ne!(key(13), first);
    let by_pip = detect(dir.path()).cache_key(
        Some(&target(12, Libc::Musl)),
        &UserSettings::default(),
        false,
        true,
    );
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
        (">=3.12.0rc1", &[12, 13]),
        ("^3.11", &[11, 12, 13]),
        ("~3.10 || >= 3.12 <3.13", &[10, 12]),
        ("", &[10, 11, 12, 13]),
    ] {
        let found: Vec<_> = (10..14)
            .filter(|minor| Range::parse(range).unwrap().allows(Version(*minor)))
            .collect();
        assert_eq!(found, allowed, "{range}");
    }
    assert_eq!(
        (
            Range::parse("<4").unwrap().oldest(),
            Range::parse(">=3.9").unwrap().oldest()
        ),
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
