use std::collections::BTreeSet;

use super::{
    super::{
        project::Source,
        tests::{detect, directory, error},
        version::Version,
    },
    Environment,
};

fn environment(minor: u32) -> Environment<'static> {
    Environment {
        python: Version(minor).with_patch(0),
        arch: "x86_64",
    }
}

/// The locked packages for a version of Python, each with its index and hashes, or the error.
fn pins(files: &[(&str, &str)], minor: u32) -> Result<Vec<String>, String> {
    let Source::Locked(lock) = detect(directory(files).path()).source else {
        panic!("the lock file is not used");
    };
    let pins = lock
        .pins(&environment(minor))
        .map_err(|error| format!("{error:?}"))?;
    let line = |pin: &super::Pin| format!("{} {}", pin.with_hashes(), pin.index.as_deref().unwrap_or("-"));
    Ok(pins.0.iter().map(line).collect())
}

#[test]
fn markers_are_evaluated_for_the_target() {
    let extras = BTreeSet::from(["a-b".to_owned()]);
    let value = |marker: &str| environment(10).satisfies(marker, &extras).ok();
    for (marker, expected) in [
        (
            "python_version > '3.9' and python_full_version<\"3.10.1\"",
            Some(true),
        ),
        ("'3.9' >= python_version", Some(false)),
        (
            "os_name == 'posix' or os_name == 'nt' and extra == 'x'",
            Some(true),
        ),
        (
            "(os_name == 'posix' or os_name == 'nt') and extra == 'x'",
            Some(false),
        ),
        ("extra == 'A_b' and 'arm' not in platform_machine", Some(true)),
        (
            "python_version == '3.10.*' and sys_platform in 'linux darwin'",
            Some(true),
        ),
        ("python_version", None),
        ("colour == 'é", None),
        ("os_name == 'nt')", None),
    ] {
        assert_eq!(value(marker), expected, "{marker}");
    }
    assert_eq!(value(&"(".repeat(100_000)), None);
}

#[test]
fn a_uv_lock_file_is_compared_with_its_project() {
    let lock = r#"
        [[package]]
        name = "app"
        source = { virtual = "app" }
        metadata.requires-dist = [{ name = "six", specifier = ">=1b0,<2" }, { name = "x", marker = "extra == 'y'" }]
        [[package]]
        name = "six"
        version = "1.16.0"
        source = { registry = "https://pypi.org/simple" }"#;
    let read = |name: &str, dependencies: &str| {
        let manifest = format!("[project]\nname = '{name}'\ndependencies = [{dependencies}]");
        let dir = directory(&[("uv.lock", lock), ("app/pyproject.toml", &manifest)]);
        detect(&dir.path().join("app")).source
    };
    let Source::Uv(found) = read("App", "'six (<2, >= 1-beta)', 'quorate'") else {
        panic!("the lock file of the workspace was not found");
    };
    assert_eq!(found.differs, None);
    assert_eq!(found.pins().unwrap(), ["six==1.16.0"]);
    for stale in ["'six>=1.17'", "'six>=1b0,<2', 'idna'", ""] {
        assert!(
            matches!(read("app", stale), Source::Uv(lock) if lock.differs.is_some()),
            "{stale}"
        );
    }
    assert!(matches!(read("unrelated", "'idna'"), Source::Pyproject));
}

#[test]
fn other_extras_and_a_new_range_make_a_uv_lock_file_stale() {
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
        let source = detect(&dir.path().join("app")).source;
        let matches = matches!(source, Source::Uv(lock) if lock.differs.is_none());
        assert_eq!(matches, is_current, "{dependency} {workspace}");
    }
}

#[test]
fn an_old_poetry_lock_file_is_followed_from_the_main_group() {
    let lock = r#"
        package = [
            { name = "Web", version = "1.4", extras = { fast = ["Speed (>=1)"], x = ["unused"] }, dependencies = { num = [{ version = "<2", markers = "python_version < '3.12'" }, { version = ">=2", python = "^3.12" }], speed = { version = "*", optional = true }, unused = { version = "*", optional = true } } },
            { name = "num", version = "1.9" },
            { name = "num", version = "2.1" },
            { name = "speed", version = "1", source = { type = "legacy", url = "http://corp/simple", reference = "corp" } },
            { name = "unused", version = "1" },
            { name = "pytest", version = "8" },
        ]
        metadata.files.Web = [{ file = "web.whl", hash = "sha256:00" }]"#;
    let read = |range: &str, minor| {
        let manifest = format!(
            "[tool.poetry]\nname = 'My app'\ngroup.dev.dependencies.pytest = '*'\n\
             dependencies = {{ python = '^3.9', num = '*', web = {{ version = '{range}', extras = ['fast'] }} }}"
        );
        pins(&[("pyproject.toml", &manifest), ("poetry.lock", lock)], minor)
    };
    let expected = [
        "num==1.9 -",
        "speed==1 http://corp/simple",
        "web==1.4 --hash=sha256:00 -",
    ];
    assert_eq!(read("^1.2", 11).unwrap(), expected);
    assert_eq!(read("^1.2", 12).unwrap()[0], "num==2.1 -");
    assert!(read("~1.2", 11).unwrap_err().contains("run `poetry lock`"));
}

#[test]
fn dependencies_without_a_lock_file_become_requirements() {
    let manifest = "[tool.poetry.dependencies]\npython = '^3.9'\na = '^0.2.3'\nb = { version = '1.*', python = '<3.11' }\n\
        c = { git = 'git@host:c.git', tag = 'v1' }\nd = { version = '*', optional = true }";
    let expected = [
        "a>=0.2.3,<0.3",
        "b==1.* ; (python_version < '3.11')",
        "c @ git+ssh://git@host/c.git@v1",
    ];
    assert_eq!(
        detect(directory(&[("pyproject.toml", manifest)]).path()).requirements,
        expected
    );
    let private = format!("{manifest}\n[[tool.poetry.source]]\nname = 'corp'\nurl = 'http://corp'");
    assert!(error(&[("pyproject.toml", &private)]).contains("run `poetry lock`"));

    let pipfile = "[packages]\nA = '*'\nb = { version = '>=2', extras = ['x'], os_name = \"== 'nt'\" }\n[dev-packages]\nc = '*'";
    let expected = ["a", "b[x]>=2 ; (os_name == 'nt')"];
    assert_eq!(
        detect(directory(&[("Pipfile", pipfile)]).path()).requirements,
        expected
    );
    assert!(
        error(&[("Pipfile", "source = [{ url = 'http://a' }, { url = 'http://b' }]")])
            .contains("run `pipenv lock`")
    );
}

#[test]
fn a_pipenv_lock_file_ties_packages_to_indexes() {
    let lock = r#"{"default": {
        "a": {"version": "==1.0", "index": "corp", "hashes": ["sha256:00"]},
        "b": {"version": "==2.0"},
        "c": {"version": "==3.0", "markers": "sys_platform == 'win32'"}
    }, "develop": {"d": {"version": "==1"}}}"#;
    let read = |packages: &str| {
        let sources =
            "[{ name = 'pypi', url = 'https://pypi.org/simple' }, { name = 'corp', url = 'http://corp' }]";
        let pipfile = format!("source = {sources}\n[packages]\n{packages}");
        pins(&[("Pipfile", &pipfile), ("Pipfile.lock", lock)], 12)
    };
    assert_eq!(
        read("a = '*'").unwrap(),
        ["a==1.0 --hash=sha256:00 http://corp", "b==2.0 -"]
    );
    for stale in ["a = '>=2'", "d = '*'", "a = { index = 'pypi' }"] {
        assert!(read(stale).unwrap_err().contains("run `pipenv lock`"), "{stale}");
    }
}
