//! `[hub]`: the topics that are kept in NATS JetStream, if there are any.

use std::{collections::BTreeSet, path::PathBuf};

use serde::{Deserialize, Serialize};

use super::Problems;
use crate::model::hub::{CLUSTER_TOKEN, TopicPattern, first_number_of};

/// Each one has two connections, and a position in the mailbox of each subscriber.
const MAX_TOPICS: usize = 16;

/// `[hub]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubConfig {
    /// The first one that matches a topic counts. All other topics are kept in the log.
    #[serde(default)]
    pub topics: Vec<TopicsConfig>,
}

/// What keeps some topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicBackend {
    /// A stream of NATS JetStream.
    Nats,
}

/// One of `[[hub.topics]]`. Passwords are in files, so it has no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicsConfig {
    /// Which topics.
    pub pattern: TopicPattern,
    /// What keeps them.
    pub backend: TopicBackend,
    /// The servers.
    pub urls: Vec<String>,
    /// The stream, which exists already.
    pub stream: String,
    /// A user of the stream's account.
    pub user: Option<String>,
    /// The file with that user's password.
    pub password_file: Option<PathBuf>,
    /// A user of the system account, whom the servers tell whether they sync their writes.
    pub system_user: String,
    /// The file with that user's password.
    pub system_password_file: PathBuf,
    /// Whom to believe that it is NATS, for `tls://`.
    pub ca_file: Option<PathBuf>,
}

impl HubConfig {
    pub(super) fn complete() -> Self {
        let topics = "ticks.>".parse().map(|pattern| TopicsConfig {
            pattern,
            backend: TopicBackend::Nats,
            urls: vec!["tls://nats-1:4222".to_owned()],
            stream: "TICKS".to_owned(),
            user: Some("quorate".to_owned()),
            password_file: Some("nats.password".into()),
            system_user: "quorate-check".to_owned(),
            system_password_file: "nats-system.password".into(),
            ca_file: Some("nats-ca.pem".into()),
        });
        Self {
            topics: topics.into_iter().collect(),
        }
    }

    pub(super) fn check(&self, problems: &mut Problems) {
        problems.require(
            self.topics.len() <= MAX_TOPICS,
            "hub.topics",
            format!("must have at most {MAX_TOPICS} entries"),
        );
        let mut numbers = BTreeSet::new();
        for topics in &self.topics {
            let mut require = |fine, why: &str| {
                problems.require(
                    fine,
                    "hub.topics",
                    format!("is invalid for `{}`: {why}", topics.pattern),
                );
            };
            let is_own = ![CLUSTER_TOKEN, "*", ">"].contains(&topics.pattern.root());
            require(is_own, "`pattern` must not start with a wildcard or `cluster`");
            let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
            let is_name = (1..=64).contains(&topics.stream.len()) && topics.stream.bytes().all(plain);
            require(is_name, "`stream` must be 1 to 64 letters, digits, `_` and `-`");
            require(
                numbers.insert(first_number_of(&topics.stream)),
                "its message numbers would collide with those of an earlier entry: use a `stream` with another name",
            );
            let are_all = |scheme| {
                let is_host = |rest: &str| !rest.is_empty() && !rest.contains(['@', '/', ',']);
                topics
                    .urls
                    .iter()
                    .all(|url| url.strip_prefix(scheme).is_some_and(is_host))
            };
            require(
                !topics.urls.is_empty() && (are_all("nats://") || are_all("tls://")),
                "`urls` must all be `nats://host:port`, or all be `tls://host:port`; put the password in `password_file`",
            );
            require(
                topics.ca_file.is_none() || are_all("tls://"),
                "`ca_file` needs `urls` that start with `tls://`",
            );
            require(
                topics.user.is_some() == topics.password_file.is_some(),
                "`user` and `password_file` must be set together",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ManagerConfig, Sources};

    #[test]
    fn what_is_wrong_with_topics_is_named_and_shows_no_password() {
        let load = |entries: &[(&str, &str)]| {
            let entries = entries.iter().map(|(pattern, url)| {
                let rest = r#"backend = "nats", stream = "S", system_user = "u", system_password_file = "p""#;
                format!("{{ pattern = {pattern:?}, urls = [{url:?}], {rest} }}")
            });
            let value = format!("[{}]", entries.collect::<Vec<_>>().join(", "));
            Sources::default()
                .env([("QUORATE_HUB_TOPICS".to_owned(), value)])
                .load::<ManagerConfig>()
        };
        let good = ("a.>", "nats://a:4222");
        assert_eq!(load(&[good]).unwrap().hub.topics[0].backend, TopicBackend::Nats);
        for (entries, words) in [
            (&[("*.a", good.1)][..], "`pattern`"),
            (&[("a.>", "nats://u:swordfish@a:4222")], "`password_file`"),
            (&[good, ("b.>", good.1)], "another name"),
        ] {
            let error = load(entries).unwrap_err().to_string();
            assert!(error.contains(words) && !error.contains("swordfish"), "{error}");
        }
    }
}
