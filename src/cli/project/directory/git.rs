//! Finds the repository and the git commit that a project's files come from.

use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::Path,
    process::{Command, Stdio},
};

use super::{Location, files::Listing};

pub(crate) const DIRTY: &str = "-dirty";

/// The commit, with [`DIRTY`] appended if a tracked file differs from it or one of `sources` is untracked. It is `None` without
/// git, a repository or a commit. Blocks.
pub(crate) fn commit(location: &Location, sources: &Listing) -> Option<String> {
    let git = |args: &[&str]| {
        let mut git = Command::new("git");
        git.args(["--no-optional-locks", "--literal-pathspecs"])
            .args(args)
            .arg("--");
        git.arg(location.script.as_deref().unwrap_or(Path::new(".")));
        let output = git
            .current_dir(&location.root)
            .stdin(Stdio::null())
            .output()
            .ok()?;
        output.status.success().then_some(output.stdout)
    };
    let status = git(&["status", "--porcelain=v2", "--branch", "--untracked-files=no"])?;
    let status = String::from_utf8_lossy(&status);
    let id = status
        .lines()
        .find_map(|line| line.strip_prefix("# branch.oid "))?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    let is_dirty = status.lines().any(|line| !line.starts_with('#'))
        || untracked
            .split(|byte| *byte == 0)
            .any(|path| sources.has(OsStr::from_bytes(path)));
    let is_commit = id.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_commit.then(|| format!("{id}{}", if is_dirty { DIRTY } else { "" }))
}

/// The most bytes of a label's value.
const MAX_SOURCE_BYTES: usize = 256;

/// Names a project: by its repository's `origin` and its path there, or else by the last two parts of its directory. Blocks.
pub(crate) fn source(location: &Location) -> String {
    let git = |args: &[&str]| {
        let mut git = Command::new("git");
        let output = git
            .args(args)
            .current_dir(&location.root)
            .stdin(Stdio::null())
            .output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let remote = git(&["config", "--local", "--get", "remote.origin.url"]);
    let source = match remote.and_then(|url| Some((url, git(&["rev-parse", "--show-prefix"])?))) {
        Some((url, path)) => format!("{}/{path}", repository(&url)),
        None => {
            let parts: Vec<_> = location.root.iter().map(OsStr::to_string_lossy).collect();
            parts[parts.len().saturating_sub(2)..].join("/")
        }
    };
    let plain = source
        .trim_matches('/')
        .chars()
        .map(|one| if one.is_ascii_graphic() { one } else { '_' });
    plain.take(MAX_SOURCE_BYTES).collect()
}

/// A repository's host and path, which are the same over HTTPS and SSH. The URL's credentials are dropped.
pub(crate) fn repository(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    rest.trim_end_matches('/')
        .trim_end_matches(".git")
        .replace(':', "/")
}
