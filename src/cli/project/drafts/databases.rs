//! Finds the SQLite databases that a project's source code names, so that they can be kept in a state directory.
//!
//! It serves only the agents that cannot have `files` yet, and those for which version 0.3 has inferred a database.
//! This guesses from string literals. A wrong guess leaves an unused link, and a database that is missed is reported by the next update.

use std::path::{Path, PathBuf};

use super::Draft;
use crate::{
    model::{AgentKind, Bundles, DisconnectPolicy, Handover},
    project::infer::Sources,
};

/// The most files that are read, and the most databases that are inferred.
const MAX_SOURCES: usize = 500;
pub(crate) const MAX_DATABASES: usize = 8;

const OTHER_DIRECTORIES: [&str; 6] = ["tests", "test", "__tests__", "examples", "docs", "node_modules"];

fn is_source(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    [".py", ".js", ".mjs", ".cjs", ".ts"]
        .iter()
        .any(|end| name.ends_with(end))
        && !(name.starts_with("test") || name.contains(".test.") || name == "conftest.py")
        && !path
            .iter()
            .any(|part| OTHER_DIRECTORIES.iter().any(|dir| part == *dir))
}

/// The relative path in a string literal that names a database.
fn path_in(literal: &str) -> Option<&str> {
    let path = literal.rsplit(":///").next()?.trim_start_matches("./");
    let is_part = |part: &str| {
        part.starts_with(char::is_alphanumeric)
            && part
                .chars()
                .all(|one| one.is_ascii_alphanumeric() || "._-".contains(one))
    };
    let is_module = path.starts_with("django.") || path.starts_with("sqlalchemy.");
    let is_database = [".db", ".sqlite", ".sqlite3"]
        .iter()
        .any(|end| path.ends_with(end));
    (is_database && !is_module && path.len() <= 100 && path.split('/').all(is_part)).then_some(path)
}

/// The databases in one source file.
fn named_in(sources: &Sources<'_>, file: &Path, code: &str) -> Vec<PathBuf> {
    let django = file
        .ancestors()
        .find(|dir| code.contains("DATABASES") && sources.listing.has(dir.join("manage.py")));
    let mut found = Vec::new();
    for line in code
        .lines()
        .filter(|line| !line.trim_start().starts_with(['#', '/']))
    {
        for literal in line.split(['"', '\'', '`']).skip(1).step_by(2) {
            let Some(path) = path_in(literal) else { continue };
            let dir = match django {
                Some(dir) => dir,
                None if literal.contains(":///") && code.contains("SQLALCHEMY_DATABASE_URI") => {
                    Path::new("instance")
                }
                None if line.contains("__file__") || line.contains("__dirname") => {
                    file.parent().unwrap_or(file)
                }
                None => Path::new(""),
            };
            // Another bundled database may be reference data, which each deployment must replace.
            found.extend(Some(dir.join(path)).filter(|path| django.is_some() || !sources.listing.has(path)));
        }
    }
    found
}

/// The databases of an agent, relative to its code. There are none if its settings suggest that it has no local state.
pub(crate) fn find(sources: &Sources<'_>, draft: &Draft) -> Vec<String> {
    let spec = &draft.spec;
    let may_have_state = spec.kind == AgentKind::Service
        && spec.replicas == 1
        && !spec.keyed
        && spec.working_dir.is_none()
        && spec.handover == Handover::Cold
        && spec.on_disconnect == DisconnectPolicy::Exclusive
        && spec.checkpoint.is_none_or(|policy| policy.directory)
        && !draft.sets_variable("DATABASE_URL");
    let files = sources
        .own_files()
        .filter(|path| may_have_state && is_source(path));
    let mut found = Vec::new();
    for file in files.take(MAX_SOURCES) {
        let code = file
            .to_str()
            .and_then(|file| sources.text(file))
            .unwrap_or_default();
        // Such a program saves its state itself, and the local API's checkpoints exclude a state directory.
        if ["QUORATE_", "import quorate", "from quorate"]
            .iter()
            .any(|text| code.contains(text))
        {
            return Vec::new();
        }
        if code.to_ascii_lowercase().contains("sqlite") {
            found.extend(named_in(sources, file, &code));
        }
    }
    let is_dir = |path: &Path| {
        sources
            .dir
            .join(path)
            .symlink_metadata()
            .ok()
            .map(|found| found.is_dir())
    };
    found.retain(|path| {
        is_dir(path) != Some(true) && path.ancestors().skip(1).all(|dir| is_dir(dir) != Some(false))
    });
    found.sort();
    found.dedup();
    let names = found.iter().filter_map(|path| path.to_str());
    // A guess must not make the spec invalid.
    let names = names.filter(|path| Bundles::check_kept_file(path).is_ok());
    names.map(str::to_owned).collect()
}
