//! Configs, with and without their values.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Config, Name, Revision, Timestamp};

/// A config's value: arbitrary bytes.
#[derive(Debug, Clone, ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct ConfigBytes(pub Vec<u8>);

/// The result of writing a config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigPut {
    /// The config's name.
    pub name: Name,
    /// The config's new version; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// Whether this write created the config.
    pub created: bool,
}

/// A config's metadata, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigView {
    /// The config's name.
    pub name: Name,
    /// The revision of the last write; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The revision at which the config was created.
    #[schema(value_type = u64)]
    pub created: Revision,
    /// The Content-Type of the value.
    pub content_type: String,
    /// The size of the value, in bytes.
    pub size: usize,
    /// When the config was last written.
    pub updated_at: Timestamp,
}

impl From<&Config> for ConfigView {
    fn from(config: &Config) -> Self {
        Self {
            name: config.name.clone(),
            version: config.version,
            created: config.created,
            content_type: config.content_type.to_string(),
            size: config.value.len(),
            updated_at: config.updated_at,
        }
    }
}

/// A config's value embedded in JSON, as used in watches and in failed preconditions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigValue {
    /// The config's name.
    pub name: Name,
    /// The config's version or, for a deleted config, the revision at which it was found to be absent.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The Content-Type; absent if there is no value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The value, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
}

impl From<&Config> for ConfigValue {
    fn from(config: &Config) -> Self {
        let text = std::str::from_utf8(&config.value).ok();
        Self {
            name: config.name.clone(),
            version: config.version,
            content_type: Some(config.content_type.to_string()),
            value: text.map(str::to_owned),
            value_base64: text
                .is_none()
                .then(|| data_encoding::BASE64.encode(&config.value)),
        }
    }
}
