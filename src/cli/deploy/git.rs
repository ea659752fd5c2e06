//! Finds the git commit that a project's files come from.

use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::Path,
    process::{Command, Stdio},
};

use super::{files::Listing, project::Location};

pub(super) const DIRTY: &str = "-dirty";

/// The commit, with [`DIRTY`] appended if a tracked file differs from it or one of `sources` is untracked. It is `None` without
/// git, a repository or a commit. Blocks.
pub(super) fn commit(location: &Location, sources: &Listing) -> Option<String> {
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
