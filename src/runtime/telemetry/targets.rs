//! Keeps log targets independent of the crate that a module is in.
//!
//! `tracing` names an event's target after its module path, such as `quorate_manager::session`. Users filter and read the public
//! path, `quorate::session`, so filters are translated one way and log lines the other.

use std::{borrow::Cow, io};

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

use crate::config::LogFormat;

/// The crates in `src`, without the prefix `quorate_`.
const CRATES: [&str; 14] = [
    "api",
    "archive",
    "cli",
    "client",
    "consensus",
    "control",
    "engine",
    "http",
    "manager",
    "model",
    "runner",
    "runtime",
    "security",
    "state",
];

/// Repeats each directive that names a module of Quorate for every crate that the module may be in.
pub(super) fn for_all_crates(directives: &str) -> String {
    let mut all = Vec::new();
    for directive in directives.split(',') {
        all.push(directive.to_owned());
        if let Some(rest) = directive.trim_start().strip_prefix("quorate::") {
            all.extend(CRATES.map(|name| format!("quorate_{name}::{rest}")));
        }
    }
    all.join(",")
}

/// Returns the target as users see it.
pub(super) fn public_target(target: &str) -> Cow<'_, str> {
    let parts = target
        .strip_prefix("quorate_")
        .and_then(|rest| rest.split_once("::"));
    match parts {
        Some((name, path)) if CRATES.contains(&name) => Cow::Owned(format!("quorate::{path}")),
        _ => Cow::Borrowed(target),
    }
}

/// Makes writers that replace the target in a formatted line. The formatters of `tracing_subscriber` have no hook for it.
pub(super) struct PublicTargets<M> {
    pub(super) inner: M,
    pub(super) format: LogFormat,
}

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for PublicTargets<M> {
    type Writer = LineWriter<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        LineWriter {
            inner: self.inner.make_writer(),
            replacement: None,
        }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        // The line's untrusted text must stay as it is. In text it follows the target, and in JSON its quotes are escaped.
        let formatted = |target: &str| match self.format {
            LogFormat::Text => target.to_owned(),
            LogFormat::Json => format!(r#""target":"{target}""#),
        };
        let public = public_target(event.target());
        LineWriter {
            inner: self.inner.make_writer_for(event),
            replacement: (public != event.target()).then(|| (formatted(event.target()), formatted(&public))),
        }
    }
}

/// Writes the line of one event.
pub(super) struct LineWriter<W> {
    inner: W,
    /// The formatted target, and its public form.
    replacement: Option<(String, String)>,
}

impl<W: io::Write> io::Write for LineWriter<W> {
    /// The subscriber passes the whole line in one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match &self.replacement {
            Some((from, to)) => self
                .inner
                .write_all(String::from_utf8_lossy(line).replacen(from, to, 1).as_bytes())?,
            None => self.inner.write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    #[test]
    fn every_crate_is_listed() {
        let folders = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap();
        let mut crates: Vec<_> = folders
            .map(Result::unwrap)
            .filter(|folder| folder.path().join("Cargo.toml").exists())
            .map(|folder| folder.file_name())
            .collect();
        crates.sort();
        assert_eq!(crates, CRATES);
    }
}
