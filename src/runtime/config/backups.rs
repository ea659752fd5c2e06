//! `[backups]`: the schedule, recipients and destinations of automatic backups.

use std::{
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Address, Problems, SecretString, values::duration};

const EXAMPLE_RECIPIENT: &str = "age15nsf9y4k28p83wth93tf7hafhvfajp45d2mge80ems45gz0c5gys3me64l";

/// Scheduled backups. They are off without recipients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupsConfig {
    /// The age public keys that backups are encrypted to.
    pub recipients: Vec<String>,
    /// The interval between backups.
    #[serde(with = "duration")]
    pub every: Duration,
    /// How many backups each destination keeps; zero for all.
    pub keep: u32,
    /// Whether the leader writes backups to a directory.
    pub local: bool,
    /// That directory; by default the data directory with the suffix `-backups`.
    pub dir: Option<PathBuf>,
    pub s3: S3Config,
}

/// `[backups.s3]`. It is unused without `url`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Config {
    pub url: Option<S3Url>,
    pub region: String,
    pub access_key: Option<String>,
    pub secret_key: Option<SecretString>,
}

impl Default for BackupsConfig {
    fn default() -> Self {
        Self {
            recipients: Vec::new(),
            every: Duration::from_secs(24 * 3600),
            keep: 7,
            local: true,
            dir: None,
            s3: S3Config {
                url: None,
                region: S3Config::DEFAULT_REGION.into(),
                access_key: None,
                secret_key: None,
            },
        }
    }
}

impl S3Config {
    pub const DEFAULT_REGION: &str = "us-east-1";
}

impl BackupsConfig {
    pub(super) fn complete() -> Self {
        let defaults = Self::default();
        Self {
            recipients: vec![EXAMPLE_RECIPIENT.into()],
            dir: Some("/var/backups/quorate".into()),
            s3: S3Config {
                url: "s3://bucket".parse().ok(),
                access_key: Some("key".into()),
                secret_key: Some(SecretString::new("secret")),
                ..defaults.s3.clone()
            },
            ..defaults
        }
    }

    /// The directory of local backups on a manager with this data directory.
    pub fn directory(&self, data_dir: &Path) -> PathBuf {
        self.dir.clone().unwrap_or_else(|| {
            let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
            // Collecting the components drops a trailing slash.
            let mut name = data_dir.components().collect::<PathBuf>().into_os_string();
            name.push("-backups");
            name.into()
        })
    }

    pub(super) fn check(&self, data_dir: &Path, problems: &mut Problems) {
        // The value is not repeated, because it may be a secret key that was pasted by mistake.
        problems.require(
            self.recipients.len() <= 64 && self.recipients.iter().all(|key| is_recipient(key)),
            "backups.recipients",
            "must be at most 64 age public keys (`age1…`), exactly as `age-keygen` prints them",
        );
        let bounds = Duration::from_secs(1)..=Duration::from_secs(8760 * 3600);
        problems.require(
            bounds.contains(&self.every),
            "backups.every",
            "must be from 1s to 8760h; to turn backups off, unset `backups.recipients`",
        );
        problems.require(self.keep <= 10_000, "backups.keep", "must be at most 10000");
        problems.require(
            self.dir.as_ref().is_none_or(|dir| {
                dir.is_absolute() && !dir.starts_with(data_dir) && dir.as_os_str().len() <= 1024
            }),
            "backups.dir",
            "must be an absolute path of at most 1024 bytes, outside `data_dir`",
        );
        let s3 = &self.s3;
        problems.require(
            self.local || s3.url.is_some() || self.recipients.is_empty(),
            "backups.local",
            "must be true while there is no `backups.s3.url`; to turn backups off, unset `backups.recipients`",
        );
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        problems.require(
            (1..=63).contains(&s3.region.len()) && s3.region.chars().all(is_plain),
            "backups.s3.region",
            "must be a region such as `eu-west-1`",
        );
        problems.require(
            s3.url.is_none() || (s3.access_key.is_some() && s3.secret_key.is_some()),
            "backups.s3.url",
            "requires `backups.s3.access_key` and `backups.s3.secret_key`",
        );
    }
}

/// Whether `key` is an age public key with a correct Bech32 checksum (BIP 173), so that a typing error cannot replace a key that
/// works.
fn is_recipient(key: &str) -> bool {
    const ALPHABET: &str = "qpzry9x8gf2tvdw0s3jn54khce6mua7l";
    const GENERATOR: [u32; 5] = [0x3b6a_57b2, 0x2650_8e6d, 0x1ea1_19fa, 0x3d42_33dd, 0x2a14_62b3];
    // The high bits of each letter of `age`, a zero, and the low bits.
    const PREFIX: [usize; 7] = [3, 3, 3, 0, 1, 7, 5];
    let step = |sum: u32, value: usize| {
        let shifted = ((sum & 0x01ff_ffff) << 5) ^ value as u32;
        let set = (0..GENERATOR.len()).filter(|bit| (sum >> (25 + *bit)) & 1 == 1);
        set.fold(shifted, |sum, bit| sum ^ GENERATOR[bit])
    };
    let data = key.strip_prefix("age1").unwrap_or_default();
    let values: Option<Vec<_>> = data.chars().map(|c| ALPHABET.find(c)).collect();
    values.is_some_and(|values| {
        // The key zero is a likely placeholder, and age panics on it.
        let is_key = values.len() == 58 && values[..52].iter().any(|value| *value != 0);
        is_key && PREFIX.into_iter().chain(values).fold(1, step) == 1
    })
}

/// A place in a bucket: `s3://BUCKET/PATH` at AWS, or `https://HOST[:PORT]/BUCKET/PATH` at any other server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Url {
    /// The scheme, host and port; `None` for AWS.
    pub endpoint: Option<String>,
    pub bucket: String,
    /// Without a leading or trailing slash.
    pub path: String,
}

impl FromStr for S3Url {
    /// The error does not repeat the text, which may contain credentials.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "an S3 URL must be `s3://BUCKET/PREFIX` or `https://HOST[:PORT]/BUCKET/PREFIX`";
        let (endpoint, rest) = match text.split_once("://").ok_or(FORM)? {
            ("s3", rest) => (None, rest),
            (scheme @ ("https" | "http"), rest) => {
                let (host, rest) = rest.split_once('/').ok_or(FORM)?;
                if host.parse::<Address>().is_err() && format!("{host}:1").parse::<Address>().is_err() {
                    return Err("an S3 URL must have a valid host, and no user or password");
                }
                if host.ends_with(".amazonaws.com") && host.contains(".s3.") {
                    return Err("a bucket at AWS must be written as `s3://BUCKET/PREFIX`");
                }
                (Some(format!("{scheme}://{host}")), rest)
            }
            _ => return Err(FORM),
        };
        let rest = rest.trim_end_matches('/');
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '=');
        let is_segment = |part: &str| !matches!(part, "" | "." | "..") && part.chars().all(is_plain);
        if rest.len() > 512 || !rest.split('/').all(is_segment) {
            return Err(
                "an S3 URL must have a bucket; with the prefix, it may have up to 512 letters, digits and `-_.=/`",
            );
        }
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        Ok(Self {
            endpoint,
            bucket: bucket.into(),
            path: path.into(),
        })
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoint = self.endpoint.as_deref().unwrap_or("s3:/");
        let slash = if self.path.is_empty() { "" } else { "/" };
        write!(f, "{endpoint}/{}{slash}{}", self.bucket, self.path)
    }
}

impl Serialize for S3Url {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for S3Url {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_recipient_is_rejected() {
        assert!(is_recipient(EXAMPLE_RECIPIENT));
        for bad in [
            EXAMPLE_RECIPIENT.replace("5nsf", "5nfs"),
            EXAMPLE_RECIPIENT.replace("64l", "64"),
            EXAMPLE_RECIPIENT.replace("age1", "age2"),
            format!("age1{}5cu47z", "q".repeat(52)),
        ] {
            assert!(!is_recipient(&bad), "{bad}");
        }
    }

    #[test]
    fn s3_urls() {
        for (text, shown, path) in [
            ("s3://bucket/", "s3://bucket", ""),
            ("s3://my.bucket/a/b", "s3://my.bucket/a/b", "a/b"),
            ("https://s3.example.org/b/p/", "https://s3.example.org/b/p", "p"),
            ("http://[::1]:9000/b", "http://[::1]:9000/b", ""),
        ] {
            let url: S3Url = text.parse().unwrap();
            assert_eq!((&*url.to_string(), &*url.path), (shown, path));
        }
        for bad in [
            "bucket",
            "s3://",
            "s3://b//p",
            "s3://b/../p",
            "s3://b/p?x=1",
            "ftp://host/b",
            "https://host",
            "https://host/",
            "https://key:secret@host/b",
            "https://b.s3.eu-west-1.amazonaws.com/p",
        ] {
            assert!(bad.parse::<S3Url>().is_err(), "{bad}");
        }
    }

    #[test]
    fn the_default_directory_is_beside_the_data_directory() {
        let dir = BackupsConfig::default().directory("/var/lib/quorate/manager/".as_ref());
        assert_eq!(dir, Path::new("/var/lib/quorate/manager-backups"));
    }
}
