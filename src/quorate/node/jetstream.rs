//! The streams of JetStream that the configuration names, with their passwords.

use std::{fs, path::Path};

use zeroize::Zeroizing;

use super::NodeError;
use crate::{
    config::{HubConfig, TopicsConfig},
    hub::{NatsLogin, NatsSettings, NatsStreams},
    model::text::read_text,
    security::Keyring,
};

/// Reads the files. It does not speak to NATS, which may be away.
pub(super) fn streams_of(config: &HubConfig, keyring: &Keyring) -> Result<NatsStreams, NodeError> {
    if config.topics.is_empty() {
        return Ok(NatsStreams::default());
    }
    let all = config.topics.iter().map(settings).collect::<Result<_, _>>()?;
    let secret = keyring.lasting_secret("messages in streams")?;
    Ok(NatsStreams::new(all, &secret))
}

fn settings(topics: &TopicsConfig) -> Result<NatsSettings, NodeError> {
    let user = topics.user.as_ref().zip(topics.password_file.as_ref());
    Ok(NatsSettings {
        pattern: topics.pattern.clone(),
        urls: topics.urls.clone(),
        name: topics.stream.as_str().into(),
        login: user.map(|(user, file)| login(user, file)).transpose()?,
        system_login: login(&topics.system_user, &topics.system_password_file)?,
        ca_file: topics.ca_file.clone(),
    })
}

fn login(user: &str, file: &Path) -> Result<NatsLogin, NodeError> {
    let text = fs::File::open(file)
        .and_then(read_text)
        .map_err(|source| NodeError::NatsPassword {
            path: file.to_owned(),
            source,
        })?;
    let password = Zeroizing::new(text).trim_end_matches(['\r', '\n']).to_owned();
    Ok((user.to_owned(), Zeroizing::new(password)))
}
