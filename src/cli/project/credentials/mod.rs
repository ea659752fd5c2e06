//! Keeps credentials out of uploads: bundles, Docker build contexts, images and Compose mounts. Everything here blocks.
//!
//! There are two kinds:
//!
//! - A project's credentials, such as `.env` or a private key, are guessed by [`Guess`]. They are left out unless the user names them.
//! - A cluster's credentials are recognized by their content in [`scan`], or as a data directory. They are never uploaded.
//!
//! [`env`](mod@env) keeps the values of environment files out of specs.

pub(crate) mod env;
pub(crate) mod scan;

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use ignore::gitignore::Gitignore;

use super::directory::files::globs;
use crate::model::text::escaped;

const NAMES: &str = ".env .env.* *.env !.env.example !.env.sample !.env.template .envrc .netrc .pypirc \
    .git-credentials *.p12 *.pfx admin.token join.token .pgpass **/.streamlit/secrets.toml **/.aws/credentials";

/// The files that are searched for a private key, besides those without an extension.
const KEY_EXTENSIONS: [&str; 6] = ["pem", "key", "p8", "json", "bak", "txt"];

/// How much of a file is searched for a private key, which may follow a chain of certificates.
const KEY_SEARCH_BYTES: u64 = 32 << 10;

/// The files that mark the directory of `quorate dev`, of `cluster init`, of a manager and of a runner.
const CLUSTER_DIRECTORIES: [[&str; 2]; 4] = [
    ["admin.token", "endpoints"],
    ["ca.key", "tokens.json"],
    ["identity.json", "tls/keyring.json"],
    ["identity.json", "start.json"],
];

/// The most files that a notice names.
const NAMED_FILES: usize = 5;

/// Recognizes the files that usually hold a project's credentials.
pub(crate) struct Guess(Gitignore);

impl Guess {
    pub fn new() -> Self {
        Self(globs(NAMES.split_whitespace()).unwrap_or_else(|_| Gitignore::empty()))
    }

    /// Whether the file or link at the relative `path` in `root` looks like a credential.
    pub fn matches(&self, root: &Path, path: &Path, is_file: bool) -> bool {
        if self.0.matched(path, false).is_ignore() {
            return true;
        }
        let may_be_key = path
            .extension()
            .is_none_or(|extension| KEY_EXTENSIONS.iter().any(|known| extension == *known));
        if !is_file || !may_be_key {
            return false;
        }
        // An unreadable file is reported when it is packed.
        let mut start = Vec::new();
        let _ =
            File::open(root.join(path)).and_then(|file| file.take(KEY_SEARCH_BYTES).read_to_end(&mut start));
        let text = String::from_utf8_lossy(&start);
        // Most such files have only settings, without which `npm install` may fail.
        if path.ends_with(".npmrc") {
            return has_npm_login(&text);
        }
        // A program may contain a key's header, but is not text.
        !start.contains(&0) && has_private_key(&text)
    }
}

/// Whether an `.npmrc` has a login, other than one that it takes from a variable.
fn has_npm_login(text: &str) -> bool {
    let is_login = |line: &str| {
        ["_auth", "_password", "key"]
            .iter()
            .any(|word| line.contains(word))
    };
    let has_url_login = |line: &str| line.split_once("://").is_some_and(|(_, rest)| rest.contains('@'));
    text.lines()
        .any(|line| (is_login(line) || has_url_login(line)) && !line.contains("${"))
}

/// Whether a text has a private key in PEM format, also as `private_key` in JSON.
fn has_private_key(text: &str) -> bool {
    let is_header = |line: &str| line.starts_with("-----BEGIN ") && line.contains("PRIVATE KEY");
    let is_key_value = |rest: &str| {
        let value = rest.trim_start().strip_prefix(':');
        value.is_some_and(|value| value.trim_start().starts_with("\"-----BEGIN"))
    };
    text.lines().any(is_header) || text.split("\"private_key\"").skip(1).any(is_key_value)
}

/// Whether a directory holds the keys or the data of a cluster.
pub(crate) fn is_cluster_directory(dir: &Path) -> bool {
    CLUSTER_DIRECTORIES
        .iter()
        .any(|names| names.iter().all(|name| dir.join(name).exists()))
}

/// The first few paths, for a notice.
pub(crate) fn named(paths: &[PathBuf]) -> String {
    let mut names: Vec<_> = paths
        .iter()
        .take(NAMED_FILES)
        .map(|path| path.to_string_lossy())
        .collect();
    if paths.len() > NAMED_FILES {
        names.push(format!("and {} more", paths.len() - NAMED_FILES).into());
    }
    escaped(&names.join(", ")).into_owned()
}

/// The credentials that were left out of one upload.
#[derive(Debug, Default)]
pub(crate) struct LeftOut {
    /// The matches of [`Guess`].
    pub guessed: Vec<PathBuf>,
    pub of_cluster: Vec<PathBuf>,
}

impl LeftOut {
    pub fn is_empty(&self) -> bool {
        self.guessed.is_empty() && self.of_cluster.is_empty()
    }

    /// Prints one line for each kind. `to_keep` says how to upload a guessed file.
    pub fn report(&self, to_keep: &str) {
        if !self.guessed.is_empty() {
            eprintln!(
                "left out possible credentials: {}; {to_keep}",
                named(&self.guessed)
            );
        }
        report_cluster_credentials(&self.of_cluster);
    }
}

pub(crate) fn report_cluster_credentials(paths: &[PathBuf]) {
    if !paths.is_empty() {
        eprintln!(
            "left out Quorate's own credentials: {}; if the program needs one, pass it as a secret",
            named(paths)
        );
    }
}
