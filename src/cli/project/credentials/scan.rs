//! Finds a cluster's credentials in the bytes of a file: tokens, invitations, backup keys and the managers' keys.
//!
//! One pass with a bounded buffer looks for their prefixes, in UTF-8 and UTF-16. A match counts only if a complete random value
//! follows, so documentation that shows the format passes. Compressed and encoded data is not searched.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::Path,
    sync::LazyLock,
};

use aho_corasick::{AhoCorasick, BuildError};

use crate::{security::Invitation, terminal::error::CliError};

const CHUNK_BYTES: u64 = 256 << 10;

/// How much is examined from a prefix on. It holds an invitation with many addresses, in UTF-16.
const WINDOW_BYTES: usize = 4 << 10;

/// A random value has about 26 different characters, and a placeholder has few.
const MIN_DISTINCT: usize = 16;

const ID_CHARS: usize = 13;

/// The directories of other people's code, whose tests and manuals may have age keys.
const THIRD_PARTY: [&str; 5] = [
    "node_modules",
    "site-packages",
    "dist-packages",
    "vendor",
    "testdata",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Token,
    Invitation,
    BackupKey,
    ManagerKey,
}

const PREFIXES: [(&str, Kind); 7] = [
    ("qat_", Kind::Token),
    ("qjt_", Kind::Token),
    ("qbt_", Kind::Token),
    ("qsc_", Kind::Token),
    ("qit_", Kind::Invitation),
    ("AGE-SECRET-KEY-1", Kind::BackupKey),
    ("-----BEGIN QUORATE TOKEN KEY-----", Kind::ManagerKey),
];

/// Each prefix, followed by its UTF-16 form. That form has no outer zero, so it matches in both byte orders.
static SEARCHER: LazyLock<Result<AhoCorasick, BuildError>> = LazyLock::new(|| {
    AhoCorasick::new(PREFIXES.iter().flat_map(|(prefix, _)| {
        let wide = prefix.bytes().flat_map(|byte| [0, byte]).skip(1);
        [prefix.as_bytes().to_vec(), wide.collect()]
    }))
});

/// A credential in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Finding {
    kind: Kind,
    /// Whether the file has nothing else, so that it can be left out.
    pub is_whole_file: bool,
}

impl Finding {
    /// The error for a file that cannot be left out. `ignore_file` is where the user can list it.
    pub fn refusal(self, file: &str, ignore_file: &str) -> CliError {
        let remedy = format!(
            "take it out of the file, and pass it as a secret (`quorate secret put`); or list the file in {ignore_file}"
        );
        self.error(file, &remedy)
    }

    /// The error for a file that a release command has written.
    pub fn refusal_of_output(self, file: &str) -> CliError {
        self.error(file, "write that file in the agent's start command instead")
    }

    fn error(self, file: &str, remedy: &str) -> CliError {
        let what = match self.kind {
            Kind::Token | Kind::Invitation => "a Quorate token",
            Kind::BackupKey => "an age secret key, such as a backup key",
            Kind::ManagerKey => "the keys of a Quorate cluster",
        };
        CliError::usage(
            format!("{file} contains {what}, which must not be uploaded"),
            format!("{remedy}; no agent was changed"),
        )
    }
}

impl Kind {
    /// Whether `text`, which starts with this kind's `prefix`, continues as a real credential.
    fn is_real(self, prefix: &str, text: &str) -> bool {
        let rest = text.strip_prefix(prefix).unwrap_or_default();
        match self {
            Self::Token => word(rest)
                .split_once('_')
                .is_some_and(|(id, secret)| id.len() == ID_CHARS && is_random(secret, 52)),
            Self::Invitation => word(text).parse::<Invitation>().is_ok(),
            Self::BackupKey => is_random(word(rest), 58),
            // In JSON, the line break is escaped.
            Self::ManagerKey => {
                let body = rest
                    .trim_start()
                    .trim_start_matches("\\r")
                    .trim_start_matches("\\n");
                is_random(body.split([' ', '\n', '\\']).next().unwrap_or_default(), 40)
            }
        }
    }
}

fn word(text: &str) -> &str {
    let is_outside = |one: char| !one.is_ascii_alphanumeric() && !matches!(one, '_' | '-');
    text.split(is_outside).next().unwrap_or_default()
}

fn is_random(text: &str, length: usize) -> bool {
    let value = text.as_bytes().get(..length);
    value.is_some_and(|value| BTreeSet::from_iter(value).len() >= MIN_DISTINCT)
}

/// The ASCII characters of a text in UTF-8 or UTF-16.
fn ascii(bytes: &[u8]) -> String {
    let kept = bytes.iter().filter(|byte| (1..0x80).contains(*byte));
    kept.map(|byte| char::from(*byte)).collect()
}

/// Whether a file has only credentials and comments, or is the file of `quorate login`.
fn has_nothing_else(bytes: &[u8]) -> bool {
    let text = ascii(bytes);
    let lines = text.lines().map(str::trim);
    let lines: Vec<_> = lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    let is_credential =
        |line: &&str| word(line) == *line && PREFIXES.iter().any(|(prefix, kind)| kind.is_real(prefix, line));
    let is_logins = lines.iter().any(|line| line.starts_with("[contexts."))
        && lines.iter().any(|line| line.starts_with("token = \"qat_"));
    is_logins || !lines.is_empty() && lines.iter().all(is_credential)
}

/// Searches the `content` of the file at the relative `path`.
pub(crate) fn content(path: &Path, mut content: impl Read) -> io::Result<Option<Finding>> {
    let searcher = SEARCHER
        .as_ref()
        .map_err(|error| io::Error::other(error.to_string()))?;
    let is_third_party = path
        .iter()
        .any(|name| THIRD_PARTY.iter().any(|known| name == *known));
    let mut buffer = Vec::new();
    let mut is_first = true;
    loop {
        let read = (&mut content).take(CHUNK_BYTES).read_to_end(&mut buffer)?;
        let is_last = (read as u64) < CHUNK_BYTES;
        for found in searcher.find_iter(&buffer) {
            let (prefix, kind) = PREFIXES[found.pattern().as_usize() / 2];
            let window = &buffer[found.start()..buffer.len().min(found.start() + WINDOW_BYTES)];
            if !(is_third_party && kind == Kind::BackupKey) && kind.is_real(prefix, &ascii(window)) {
                let is_whole_file = is_first && is_last && has_nothing_else(&buffer);
                return Ok(Some(Finding { kind, is_whole_file }));
            }
        }
        if is_last {
            return Ok(None);
        }
        // A credential that the end of the chunk has cut off is complete in the next round.
        buffer.drain(..buffer.len() - WINDOW_BYTES);
        is_first = false;
    }
}

/// Searches the file at the relative `path` in `root`. A file that has just been deleted has nothing.
pub(crate) fn file(root: &Path, path: &Path) -> Result<Option<Finding>, CliError> {
    search(&root.join(path), path)
}

/// Like [`file()`], in a directory of installed packages.
pub(crate) fn dependency(root: &Path, path: &Path) -> Result<Option<Finding>, CliError> {
    search(&root.join(path), &Path::new("site-packages").join(path))
}

fn search(full: &Path, path: &Path) -> Result<Option<Finding>, CliError> {
    match File::open(full).and_then(|file| content(path, file)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map_err(|error| {
            let next = "check its permissions, or list it in an ignore file";
            CliError::local(format!("cannot read {full:?}: {error}"), next)
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::Timestamp,
        security::{Admission, ApiToken, Ca, JoinToken},
    };

    fn found(bytes: impl AsRef<[u8]>) -> Option<bool> {
        let finding = content(Path::new("file"), bytes.as_ref()).unwrap();
        finding.map(|finding| finding.is_whole_file)
    }

    fn backup_key() -> String {
        format!(
            "AGE-SECRET-KEY-1{:.58}",
            "QPZRY9X8GF2TVDW0S3JN54KHCE6MUA7L".repeat(2)
        )
    }

    fn credentials() -> [String; 4] {
        let ca = Ca::generate("test").unwrap().fingerprint();
        let invitation = Invitation {
            admission: Admission::Login(ApiToken::generate().unwrap()),
            ca,
            api: vec!["m1.example.org:7400".into()],
            sessions: Vec::new(),
            gateway_ports: Vec::new(),
            expires_at: Timestamp(1),
        };
        [
            ApiToken::generate().unwrap().to_string(),
            JoinToken::generate(ca).unwrap().to_string(),
            invitation.to_string(),
            backup_key(),
        ]
    }

    #[test]
    fn each_kind_is_found_in_each_encoding() {
        for credential in credentials() {
            for (text, is_whole_file) in [
                (credential.clone(), true),
                (format!("\u{feff}# created today\r\n{credential}\r\n"), true),
                (format!("TOKEN = \"{credential}\"\n"), false),
                (format!("# {credential}\n"), false),
                (format!("{credential}\nprint(1)\n"), false),
            ] {
                assert_eq!(found(&text), Some(is_whole_file), "{text}");
                for order in [u16::to_le_bytes, u16::to_be_bytes] {
                    let wide: Vec<_> = text.encode_utf16().flat_map(order).collect();
                    assert_eq!(found(wide), Some(is_whole_file), "{text}");
                }
            }
        }
    }

    #[test]
    fn a_credential_is_found_across_the_end_of_a_chunk() {
        for credential in credentials() {
            for before in [0, 2, 30, credential.len()] {
                let padding = " ".repeat(CHUNK_BYTES as usize - before);
                assert_eq!(found(format!("{padding}{credential}{padding}")), Some(false));
            }
        }
    }

    #[test]
    fn logins_and_the_keys_of_managers_are_found() {
        let [token, ..] = credentials();
        let logins = format!("current = \"prod\"\n\n[contexts.prod]\nendpoints = []\ntoken = \"{token}\"\n");
        assert_eq!(found(logins), Some(true));
        let dir = tempfile::tempdir().unwrap();
        Ca::generate("test").unwrap().save(dir.path()).unwrap();
        let key = std::fs::read_to_string(dir.path().join("ca.key")).unwrap();
        assert_eq!(found(&key), Some(false));
        assert_eq!(found(serde_json::json!({"key": key}).to_string()), Some(false));
    }

    #[test]
    fn a_mention_of_the_format_is_no_credential() {
        let [token, ..] = credentials();
        for text in [
            "A token reads `qat_<id>_<secret>`, and a key AGE-SECRET-KEY-1…".to_owned(),
            format!("qat_{}_{}", "a".repeat(13), "x".repeat(52)),
            format!("qit_{}", &token[4..]),
            format!("{token:.40}"),
            "is_key = line == \"-----BEGIN QUORATE TOKEN KEY-----\" and more(the, quick, brown, fox, jumps)"
                .into(),
        ] {
            assert_eq!(found(&text), None, "{text}");
        }
        let in_package = |text: &str| content(Path::new("node_modules/age/README"), text.as_bytes()).unwrap();
        assert!(in_package(&backup_key()).is_none() && in_package(&token).is_some());
    }
}
