//! Warns about `.env` files that are not deployed, whichever rule leaves them out. Their content is never shown.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::Draft;
use crate::project::{
    directory::{files::Kind, recipe::Recipe},
    dockerfile::context::Context,
    infer::{Sources, read},
};

fn is_env_file(name: &str) -> bool {
    let is_example = name
        .split('.')
        .any(|part| matches!(part, "example" | "sample" | "template" | "dist" | "test"));
    (name.starts_with(".env.") || name.ends_with(".env")) && !is_example
}

/// The files in a directory below `root`, relative to `root`.
fn list(root: &Path, dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(root.join(dir)).into_iter().flatten().flatten();
    // A directory of this name is usually a virtual environment.
    let files =
        entries.filter(|entry| is_env_file(&entry.file_name().to_string_lossy()) && entry.path().is_file());
    let mut paths: Vec<_> = files.map(|entry| dir.join(entry.file_name())).collect();
    paths.sort();
    paths
}

/// The name of the variable to which a line gives a value.
fn assigned(line: &str) -> Option<&str> {
    let (name, value) = line.trim_start_matches('\u{feff}').trim().split_once('=')?;
    let name = name.trim_start_matches("export ").trim();
    let is_name = name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_');
    (is_name && !matches!(value, "" | "=")).then_some(name)
}

/// Several files are usually alternatives, so there is no warning once the agent has the variables of one.
fn warning(root: &Path, files: &[PathBuf], draft: &Draft) -> Option<String> {
    let mut lacking = Vec::new();
    for file in files {
        let text = read(&root.join(file));
        let names: Vec<_> = text
            .lines()
            .filter_map(assigned)
            .filter(|name| *name != "PORT")
            .collect();
        if names.iter().any(|name| !draft.sets_variable(name)) {
            lacking.push(file);
        } else if !names.is_empty() {
            return None;
        }
    }
    let file = *lacking.first()?;
    let (full, here) = (root.join(file), std::env::current_dir().unwrap_or_default());
    let path = full.strip_prefix(here).unwrap_or(&full).to_string_lossy();
    Some(format!(
        "{} is not deployed, and sets variables that agent {} lacks; pass them with `--env-file {}`, or with --secret",
        file.display(),
        draft.spec.name,
        shlex::try_quote(&path).unwrap_or_default()
    ))
}

/// Looks in the project's directory, and in the bundled directories directly below it.
pub(super) fn outside_bundle(sources: &Sources<'_>, draft: &Draft) -> Option<String> {
    let root = &sources.location.root;
    let mut files = list(root, Path::new(""));
    for entry in &sources.listing.entries {
        if entry.kind == Kind::Directory && entry.path.iter().count() == 1 {
            files.extend(list(root, &entry.path));
        }
    }
    files.retain(|file| !sources.listing.has(file));
    warning(root, &files, draft)
}

/// Looks at the files that are kept out of an image.
pub(crate) fn outside_image(root: &Path, recipe: &Recipe, draft: &Draft) -> Option<String> {
    let context = Context::read(root, recipe);
    let mut files = list(root, Path::new(""));
    files.retain(|file| context.lacks(file));
    warning(root, &files, draft)
}
