//! The changes of an agent that the managers refuse unless the request allows them.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A kind of dangerous change, named by the value of the `allow` parameter that permits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Danger {
    /// The change admits callers without a token or a signature, or publishes a port.
    Public,
    /// The agent would run without files that it has kept.
    DiscardData,
    /// The spec comes from another project than the agent.
    Replace,
    /// An agent that has written data gets a second replica, with files of its own.
    SeparateFiles,
    /// The new code changes a file that a replica has changed too, and `files.prefer` has no side for it. If this is allowed, the
    /// replica's version stays.
    Conflict,
}

impl Danger {
    /// All kinds, in the order in which they are reported.
    pub const ALL: &[Self] = &[
        Self::Replace,
        Self::Public,
        Self::DiscardData,
        Self::SeparateFiles,
        Self::Conflict,
    ];

    /// Its value in the `allow` parameter.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::DiscardData => "discard_data",
            Self::Replace => "replace",
            Self::SeparateFiles => "separate_files",
            Self::Conflict => "conflict",
        }
    }

    /// The flag of the command line that allows it.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Public => "--allow-public",
            Self::DiscardData => "--discard-data",
            Self::Replace => "--replace",
            Self::SeparateFiles => "--separate-files",
            Self::Conflict => "--prefer-bundle",
        }
    }

    /// The value of the `allow` parameter that permits these dangers.
    pub fn join(all: impl IntoIterator<Item = Self>) -> String {
        Vec::from_iter(all.into_iter().map(Self::as_str)).join(",")
    }
}

impl FromStr for Danger {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().copied().find(|one| one.as_str() == text);
        found.ok_or_else(|| {
            let all = Self::join(Self::ALL.iter().copied());
            format!("`allow` takes some of `{all}`, separated by commas")
        })
    }
}

/// One reason why a change was refused with `dangerous_change`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DangerReport {
    /// The value of `allow` that permits it.
    pub danger: Danger,
    /// The flag of the command line that permits it.
    pub flag: String,
    /// What the change would do.
    pub detail: String,
    /// How to avoid that.
    pub advice: String,
    /// The fields of the spec that widen access.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// The first few of the files that are affected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
}

impl DangerReport {
    /// A report without fields or files.
    pub fn new(danger: Danger, detail: String, advice: impl Into<String>) -> Self {
        Self {
            danger,
            flag: danger.flag().to_owned(),
            detail,
            advice: advice.into(),
            fields: Vec::new(),
            files: Vec::new(),
        }
    }
}
