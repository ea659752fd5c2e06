//! Leaves credentials out of a build context. Everything here blocks.
//!
//! `docker build` has no option to exclude a file. So a context that has credentials is sent as a tar stream without them, and
//! `.dockerignore` is applied here. Any other context is left to Docker.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::{
    project::{
        credentials::{Guess, LeftOut, is_cluster_directory, scan},
        directory::{files::holds_cluster, recipe::Recipe},
        infer::read,
    },
    terminal::error::CliError,
};

pub(super) const IGNORE_FILE: &str = ".dockerignore";

/// The name of the Dockerfile in the stream. The original may be outside the context.
pub(super) const STREAMED_DOCKERFILE: &str = ".quorate.Dockerfile";

/// A larger file has more than credentials. It is searched only if it ends up in the image.
const MAX_CREDENTIAL_BYTES: u64 = 64 << 10;

/// The patterns of a `.dockerignore`, each with whether it is an exception.
fn patterns(text: &str) -> impl Iterator<Item = (bool, &str)> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let patterns = lines.filter(|line| !line.starts_with('#')).map(|line| {
        let pattern = line.trim_start_matches('!').trim_start();
        (
            line.starts_with('!'),
            pattern.trim_start_matches("./").trim_matches('/'),
        )
    });
    patterns.filter(|(_, pattern)| !pattern.is_empty())
}

/// Parses a `.dockerignore`.
pub(crate) fn docker_rules(text: &str) -> Gitignore {
    let mut builder = GitignoreBuilder::new(".");
    for (is_exception, pattern) in patterns(text) {
        let sign = if is_exception { "!" } else { "" };
        // For Docker, `**.log` matches at any depth.
        let pattern = match pattern.strip_prefix("**") {
            Some(rest) if !rest.is_empty() && !rest.starts_with('/') => format!("**/*{rest}"),
            _ => pattern.to_owned(),
        };
        // A pattern starts at the top directory, and the last one that matches a path or one of its parents decides.
        for suffix in ["", "/**"] {
            let _ = builder.add_line(None, &format!("{sign}/{pattern}{suffix}"));
        }
    }
    builder.build().unwrap_or_else(|_| Gitignore::empty())
}

/// The sources of the `COPY` and `ADD` instructions that read from the context.
fn copied(dockerfile: &str) -> Vec<String> {
    let text = dockerfile.replace("\r\n", "\n").replace("\\\n", " ");
    let mut sources = Vec::new();
    for line in text.lines().filter(|line| !line.contains("--from")) {
        let words = line.split(|one: char| one.is_whitespace() || "[]\",".contains(one));
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        if let [verb, own @ .., _target] = &words[..]
            && ["COPY", "ADD"]
                .iter()
                .any(|known| verb.eq_ignore_ascii_case(known))
        {
            sources.extend(own.iter().map(|word| word.trim_start_matches("./").to_owned()));
        }
    }
    sources
}

/// The rules for the files of one build.
pub(crate) struct Context {
    root: PathBuf,
    dockerfile: PathBuf,
    ignored: Gitignore,
    /// Whether the rules are in a file beside the Dockerfile, which only BuildKit reads.
    has_own_rules: bool,
    exceptions: Vec<String>,
    copied: Vec<String>,
    guess: Guess,
}

/// The files of a context that may be sent.
#[derive(Debug, Default)]
pub(super) struct Selection {
    paths: Vec<PathBuf>,
    pub left_out: LeftOut,
}

impl Context {
    pub fn read(root: &Path, recipe: &Recipe) -> Self {
        let dockerfile = root.join(&recipe.file);
        let mut own_rules = dockerfile.clone().into_os_string();
        own_rules.push(IGNORE_FILE);
        let own_rules = Some(PathBuf::from(own_rules)).filter(|path| path.is_file());
        let has_own_rules = own_rules.is_some();
        let rules = read(&own_rules.unwrap_or_else(|| root.join(IGNORE_FILE)));
        let exceptions = patterns(&rules).filter(|(is_exception, _)| *is_exception);
        Self {
            root: root.to_owned(),
            ignored: docker_rules(&rules),
            has_own_rules,
            exceptions: exceptions.map(|(_, pattern)| pattern.to_owned()).collect(),
            copied: copied(&read(&dockerfile)),
            dockerfile,
            guess: Guess::new(),
        }
    }

    /// Whether the Dockerfile copies this very file, as in `COPY .env* ./`, or `.dockerignore` has an exception for it.
    fn is_named(&self, path: &Path) -> bool {
        let path = path.to_string_lossy();
        let mut names = self.copied.iter().chain(&self.exceptions);
        names.any(|name| match name.strip_suffix('*') {
            Some(stem) if !stem.is_empty() && !stem.ends_with('/') => {
                path.strip_prefix(stem).is_some_and(|rest| !rest.contains('/'))
            }
            _ => *name == path,
        })
    }

    fn is_guessed(&self, path: &Path, is_file: bool) -> bool {
        self.guess.matches(&self.root, path, is_file) && !self.is_named(path)
    }

    /// Whether a file with a project's credentials is kept from the build.
    pub fn lacks(&self, file: &Path) -> bool {
        self.ignored.matched(file, false).is_ignore() || self.is_guessed(file, true)
    }

    /// The files to stream, or `None` if Docker may read the directory itself.
    pub(super) fn select(&self) -> Result<Option<Selection>, CliError> {
        if is_cluster_directory(&self.root) {
            return Err(holds_cluster(&self.root));
        }
        let mut selection = Selection::default();
        let mut pending = vec![PathBuf::new()];
        while let Some(dir) = pending.pop() {
            let full = self.root.join(&dir);
            let unreadable = |error| {
                let next = "check its permissions, or list it in .dockerignore";
                CliError::local(format!("cannot read {full:?}: {error}"), next)
            };
            for entry in fs::read_dir(&full).map_err(unreadable)? {
                let entry = entry.map_err(unreadable)?;
                let path = dir.join(entry.file_name());
                let metadata = entry.metadata().map_err(unreadable)?;
                if self.ignored.matched(&path, metadata.is_dir()).is_ignore() {
                    // Like Docker, this enters an excluded directory only for an exception that names it.
                    let has_exception = self
                        .exceptions
                        .iter()
                        .any(|one| Path::new(one).starts_with(&path));
                    pending.extend((metadata.is_dir() && has_exception).then_some(path));
                } else if metadata.is_dir() && is_cluster_directory(&entry.path()) {
                    selection.left_out.of_cluster.push(path);
                } else if metadata.is_dir() {
                    selection.paths.push(path.clone());
                    pending.push(path);
                } else if metadata.is_file() || metadata.is_symlink() {
                    self.add_file(path, &metadata, &mut selection)?;
                }
            }
        }
        selection.paths.sort();
        selection.left_out.guessed.sort();
        selection.left_out.of_cluster.sort();
        Ok((self.has_own_rules || !selection.left_out.is_empty()).then_some(selection))
    }

    fn add_file(&self, path: PathBuf, metadata: &fs::Metadata, to: &mut Selection) -> Result<(), CliError> {
        let is_small = metadata.is_file() && metadata.len() <= MAX_CREDENTIAL_BYTES;
        if is_small && scan::file(&self.root, &path)?.is_some_and(|found| found.is_whole_file) {
            to.left_out.of_cluster.push(path);
        } else if self.is_guessed(&path, metadata.is_file()) {
            to.left_out.guessed.push(path);
        } else if path != Path::new(IGNORE_FILE) {
            to.paths.push(path);
        }
        Ok(())
    }

    /// Writes the selected files as a tar stream.
    pub(super) fn write(&self, selection: &Selection, out: impl Write) -> io::Result<()> {
        let mut tar = tar::Builder::new(io::BufWriter::new(out));
        tar.follow_symlinks(false);
        tar.sparse(false);
        for path in &selection.paths {
            let added = tar.append_path_with_name(self.root.join(path), path);
            added.map_err(|error| io::Error::new(error.kind(), format!("{path:?}: {error}")))?;
        }
        // The engine removes these two from the context once it has read them.
        let rules = format!("{IGNORE_FILE}\n{STREAMED_DOCKERFILE}\n").into_bytes();
        for (name, text) in [
            (STREAMED_DOCKERFILE, fs::read(&self.dockerfile)?),
            (IGNORE_FILE, rules),
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(text.len() as u64);
            tar.append_data(&mut header, name, &text[..])?;
        }
        tar.into_inner()?.flush()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{project::fixture::tree, security::ApiToken};

    fn selected(files: &[(&str, &str)]) -> Option<Selection> {
        let tree = tree(files);
        let context = Context::read(&tree.path().join("shop"), &Recipe::default());
        context.select().unwrap()
    }

    #[test]
    fn credentials_are_left_out_unless_the_build_names_them() {
        let token = ApiToken::generate().unwrap().to_string();
        let selection = selected(&[
            (
                "Dockerfile",
                "COPY .netrc* ci \\\n  ./\nCOPY .env.example .env\nCOPY . .\n",
            ),
            (".dockerignore", "notes\n!notes/keep.md\n**.log\n!prod.env\n"),
            (".env", ""),
            (".netrc", ""),
            (".npmrc", "legacy-peer-deps=true"),
            ("ci", &token),
            ("notes/keep.md", ""),
            ("notes/other.md", ""),
            ("prod.env", ""),
            ("quorate-dev/admin.token", ""),
            ("quorate-dev/endpoints", ""),
            ("web/.npmrc", "//registry.npmjs.org/:_authToken=abc"),
            ("web/debug.log", ""),
        ]);
        let Selection { paths, left_out } = selection.unwrap();
        let sent = [
            ".netrc",
            ".npmrc",
            "Dockerfile",
            "notes/keep.md",
            "prod.env",
            "web",
        ];
        assert_eq!(json!(paths), json!(sent));
        assert_eq!(json!(left_out.guessed), json!([".env", "web/.npmrc"]));
        assert_eq!(json!(left_out.of_cluster), json!(["ci", "quorate-dev"]));
    }

    #[test]
    fn a_context_without_credentials_is_left_to_docker() {
        let files = [
            ("Dockerfile", "COPY . ."),
            (".dockerignore", ".env"),
            (".env", ""),
        ];
        assert!(selected(&files).is_none());
    }
}
