//! Whose token goes where.

use std::{collections::BTreeMap, ffi::OsStr, fs};

use tempfile::TempDir;

use super::*;
use crate::{connection::contexts::Login, terminal::error};

/// A shell with some variables, in a directory that may have a `quorate dev`.
#[derive(Default)]
struct Shell {
    variables: BTreeMap<&'static str, OsString>,
    here: Option<TempDir>,
    home: Option<TempDir>,
}

impl Shell {
    fn set(mut self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        self.variables.insert(name, value.as_ref().to_owned());
        self
    }

    fn beside_a_dev(mut self) -> Self {
        self.here = Some(dev("here"));
        self
    }

    /// Its user is logged in to these; the first is the current one.
    fn logged_in(mut self, names: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let login = |name: &str| Login {
            endpoints: vec![format!("https://{name}:7400")],
            token: format!("qat_{name}"),
            ca: Some(format!("CA of {name}")),
            cluster: None,
            sso: None,
            namespace: None,
        };
        let contexts = Contexts {
            current: names.first().map(|name| name.parse().unwrap()),
            contexts: names
                .iter()
                .map(|name| (name.parse().unwrap(), login(name)))
                .collect(),
        };
        contexts
            .write(&home.path().join(".config/quorate/contexts.toml"))
            .unwrap();
        self = self.set("HOME", home.path());
        self.home = Some(home);
        self
    }

    fn ask(&self, options: Connect) -> Result<Target, CliError> {
        let variable = |name: &str| self.variables.get(name).cloned();
        let here = self.here.as_ref().map_or(Path::new("/nowhere"), TempDir::path);
        let given = Given {
            options: &options,
            variable: &variable,
            here,
        };
        given.target()
    }

    /// The exit code.
    fn refuses(&self, options: Connect) -> u8 {
        self.ask(options).err().unwrap().exit_code()
    }

    /// The first manager, the token, and whom to believe.
    fn asks(&self, options: Connect) -> (String, Option<String>, Option<String>) {
        let target = self.ask(options).unwrap();
        let trimmed = |text: Option<String>| text.map(|text| text.trim().to_owned());
        (
            target.endpoints[0].clone(),
            trimmed(target.token),
            trimmed(target.ca),
        )
    }
}

/// The directory of a `quorate dev`.
fn dev(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let write = |file: &str, text: String| fs::write(dir.path().join(file), text).unwrap();
    write("endpoints", format!("https://{name}:7400\nhttps://{name}:7410\n"));
    write("admin.token", format!("qat_{name}\n"));
    write("ca.pem", format!("CA of {name}\n"));
    dir
}

fn at(endpoint: &str) -> Connect {
    Connect {
        endpoint: vec![endpoint.to_owned()],
        ..Connect::default()
    }
}

fn in_context(name: &str) -> Connect {
    Connect {
        context: Some(name.into()),
        ..Connect::default()
    }
}

fn whole(name: &str) -> (String, Option<String>, Option<String>) {
    (
        format!("https://{name}:7400"),
        Some(format!("qat_{name}")),
        Some(format!("CA of {name}")),
    )
}

#[test]
fn a_cluster_comes_with_its_own_token_and_ca() {
    let none = Connect::default;
    assert_eq!(Shell::default().beside_a_dev().asks(none()), whole("here"));
    let named = dev("named");
    let by_dir = Connect {
        dir: Some(named.path().into()),
        ..none()
    };
    let shell = Shell::default().beside_a_dev().logged_in(&["prod", "test"]);
    assert_eq!(shell.asks(by_dir.clone()), whole("named"));
    assert_eq!(shell.asks(in_context("test")), whole("test"));
    // Whoever logged in has said which cluster counts.
    assert_eq!(shell.asks(none()), whole("prod"));
    let shell = shell.set("QUORATE_CONTEXT", "test");
    assert_eq!(shell.asks(none()), whole("test"));
    assert_eq!(shell.asks(in_context("prod")), whole("prod"));
    assert_eq!(shell.asks(by_dir), whole("named"));
}

/// `QUORATE_TOKEN` went to whatever `./quorate-dev/endpoints` said, wherever one was.
#[test]
fn what_was_only_found_here_gets_no_token_but_its_own() {
    let shell = Shell::default().beside_a_dev().set("QUORATE_TOKEN", "qat_prod");
    assert_eq!(shell.asks(Connect::default()), whole("here"));
    let file = tempfile::NamedTempFile::new().unwrap();
    let shell = Shell::default()
        .beside_a_dev()
        .set("QUORATE_TOKEN_FILE", file.path());
    assert_eq!(shell.asks(Connect::default()), whole("here"));
    let typed = Connect {
        token: Some("qat_prod".into()),
        ..Connect::default()
    };
    assert_eq!(Shell::default().beside_a_dev().refuses(typed), error::USAGE);
}

/// A link there sent any file of the user that looks like a token.
#[test]
fn what_was_only_found_here_leads_to_no_token_elsewhere() {
    let mine = dev("mine");
    for file in ["endpoints", "ca.pem", "admin.token"] {
        let shell = Shell::default().beside_a_dev();
        let here = shell.here.as_ref().unwrap().path();
        fs::remove_file(here.join(file)).unwrap();
        std::os::unix::fs::symlink(mine.path().join(file), here.join(file)).unwrap();
        assert_eq!(shell.refuses(Connect::default()), error::USAGE, "{file}");
    }
}

#[test]
fn the_token_of_one_cluster_is_not_for_others() {
    let dev = dev("dev");
    let shells = [
        Shell::default().beside_a_dev(),
        Shell::default().logged_in(&["prod"]),
        Shell::default()
            .logged_in(&["prod"])
            .set("QUORATE_CONTEXT", "prod"),
        Shell::default().set("QUORATE_DIR", dev.path()),
    ];
    for shell in shells {
        assert_eq!(shell.asks(at("other:1")), ("other:1".into(), None, None));
    }
    // Beside the context another manager of the same cluster is meant.
    let beside = Connect {
        endpoint: vec!["m2:1".into()],
        ..in_context("prod")
    };
    let (_, token, ca) = whole("prod");
    let shell = Shell::default().logged_in(&["prod"]);
    assert_eq!(shell.asks(beside), ("m2:1".into(), token, ca));
}

#[test]
fn a_token_of_the_environment_is_for_the_cluster_that_is_named_there() {
    let shell = || {
        let shell = Shell::default().logged_in(&["prod"]);
        shell.set("QUORATE_TOKEN", "qat_mine")
    };
    let none = Connect::default;
    let mine = Some("qat_mine".to_owned());
    assert_eq!(shell().asks(at("other:1")).1, mine);
    let named = shell().set("QUORATE_ENDPOINT", " other:1 ,other:2");
    assert_eq!(named.asks(none()), ("other:1".into(), mine.clone(), None));
    assert_eq!(shell().set("QUORATE_CONTEXT", "prod").asks(none()).1, mine);
    // Whoever logged in, or names a context, means the token that he has there.
    assert_eq!(shell().asks(none()), whole("prod"));
    assert_eq!(shell().asks(in_context("prod")), whole("prod"));
    // The CA that stands beside it says whose it is.
    let file = tempfile::NamedTempFile::new().unwrap();
    let other = Connect {
        ca: Some(file.path().into()),
        ..at("other:1")
    };
    assert_eq!(shell().asks(other.clone()).1, mine);
    assert_eq!(shell().set("QUORATE_CA", file.path()).asks(other).1, None);
    let typed = Connect {
        token: Some("qat_typed".into()),
        ..none()
    };
    assert_eq!(shell().asks(typed).1.as_deref(), Some("qat_typed"));
}

#[test]
fn options_win_over_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| {
        fs::write(dir.path().join(name), name).unwrap();
        dir.path().join(name).into_os_string()
    };
    let (option, variable) = (file("file-option"), file("file-variable"));
    let by_file = || Shell::default().set("QUORATE_TOKEN_FILE", &variable);
    let by_both = || by_file().set("QUORATE_TOKEN", "variable");
    for (token, token_file, shell, expected) in [
        (Some("option"), None, by_both(), "option"),
        (None, Some(option.clone()), by_both(), "file-option"),
        (None, None, by_both(), "variable"),
        (None, None, by_file(), "file-variable"),
    ] {
        let options = Connect {
            token: token.map(str::to_owned),
            token_file,
            ..at("h:1")
        };
        assert_eq!(shell.asks(options).1.as_deref(), Some(expected));
    }
    let twice = Connect {
        token: Some("a".into()),
        token_file: Some(option),
        ..at("h:1")
    };
    assert_eq!(Shell::default().refuses(twice), error::USAGE);
}

#[test]
fn an_empty_option_or_variable_counts_as_not_given() {
    let names = [
        "QUORATE_ENDPOINT",
        "QUORATE_TOKEN",
        "QUORATE_TOKEN_FILE",
        "QUORATE_CA",
        "QUORATE_CONTEXT",
        "QUORATE_DIR",
    ];
    let shell = names
        .into_iter()
        .fold(Shell::default().beside_a_dev(), |shell, name| shell.set(name, ""));
    let empty = Connect {
        endpoint: vec![String::new()],
        token: Some(String::new()),
        token_file: Some(OsString::new()),
        ca: Some(OsString::new()),
        context: Some(OsString::new()),
        dir: Some(OsString::new()),
    };
    for options in [empty, Connect::default()] {
        assert_eq!(shell.asks(options), whole("here"));
    }
}

#[test]
fn a_byte_order_mark_is_no_part_of_a_token() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("bom.token");
    fs::write(&file, b"\xef\xbb\xbfqat_x\r\n").unwrap();
    let shell = Shell::default().set("QUORATE_TOKEN_FILE", file);
    assert_eq!(shell.asks(at("h:1")).1.as_deref(), Some("qat_x"));
}

#[test]
fn what_is_missing_is_a_usage_failure() {
    let empty = tempfile::tempdir().unwrap();
    let by_dir = Connect {
        dir: Some(empty.path().into()),
        ..Connect::default()
    };
    let both = Connect {
        dir: Some(empty.path().into()),
        ..in_context("prod")
    };
    let shell = Shell::default().logged_in(&["prod"]);
    for options in [by_dir, both, in_context("staging")] {
        assert_eq!(shell.refuses(options), error::USAGE);
    }
    assert_eq!(Shell::default().refuses(Connect::default()), error::USAGE);
    for unusable in [at("h:1"), at("http://10.0.0.1:1")] {
        let builder = Shell::default().ask(unusable).unwrap().builder();
        let client = builder.and_then(|builder| Ok(builder.build()?));
        assert_eq!(client.unwrap_err().exit_code(), error::USAGE);
    }
}

#[test]
fn a_change_fails_while_two_sources_name_different_clusters() {
    let other = dev("other");
    let choice = |shell: Shell, options: Connect| {
        let given = Given {
            options: &options,
            variable: &|name| shell.variables.get(name).cloned(),
            here: shell.here.as_ref().map_or(Path::new("/nowhere"), TempDir::path),
        };
        let choice = given.choice();
        (choice.refusal, choice.notice)
    };
    let prod = || Shell::default().logged_in(&["prod"]);
    for (shell, words) in [
        (prod().beside_a_dev(), "`--context prod` for prod:7400"),
        (
            prod().set("QUORATE_DIR", other.path()),
            "other:7400 (QUORATE_DIR)",
        ),
        (
            prod().set("QUORATE_ENDPOINT", "other:7400"),
            "`--endpoint other:7400`",
        ),
        (
            prod().set("QUORATE_CONTEXT", "prod").beside_a_dev(),
            "for here:7400",
        ),
    ] {
        let refusal = choice(shell, Connect::default()).0.unwrap();
        assert!(refusal.contains(words), "{refusal}");
    }
    let chosen = choice(prod().beside_a_dev(), in_context("prod"));
    assert_eq!(chosen, (None, Some("prod:7400 (context prod)".into())));
    let both = Shell::default().logged_in(&["prod", "staging"]);
    let chosen = choice(both.set("QUORATE_CONTEXT", "staging"), Connect::default());
    assert_eq!(chosen, (None, Some("staging:7400 (QUORATE_CONTEXT)".into())));
    for shell in [
        prod(),
        prod().set("QUORATE_ENDPOINT", "prod:7400/"),
        Shell::default().logged_in(&["here"]).beside_a_dev(),
    ] {
        assert_eq!(choice(shell, Connect::default()), (None, None));
    }
}
