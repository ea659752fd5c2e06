//! Client methods for the settings that the cluster stores for all its managers.

use std::{collections::BTreeMap, time::Duration};

use reqwest::Method;

use crate::{
    Client, ClientError,
    request::send::Outgoing,
    types::{Changed, SettingsRequest, SettingsView},
};

const PATH: &str = "/api/v1/cluster/settings";

/// A manager may test a new bucket for 30 s before it responds.
const WITH_BUCKET_TEST: Duration = Duration::from_secs(40);

impl Client {
    /// Returns the cluster's settings. Secret values are hidden.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn settings(&self) -> Result<SettingsView, ClientError> {
        self.json(Outgoing::read(PATH)).await
    }

    /// Stores some settings together, and removes those whose value is `None`.
    ///
    /// # Errors
    /// [`ClientError`]; `invalid_field` if a key is unknown or a value is invalid.
    pub async fn change_settings(
        &self,
        changes: BTreeMap<String, Option<String>>,
    ) -> Result<Changed, ClientError> {
        let mut request = SettingsRequest::default();
        for (key, value) in changes {
            match value {
                Some(value) => drop(request.set.insert(key, value)),
                None => request.unset.push(key),
            }
        }
        let mut outgoing = Outgoing::write(Method::POST, PATH).json(&request)?;
        if request.set.contains_key("backups.s3.url") {
            outgoing.within = WITH_BUCKET_TEST;
        }
        self.json(outgoing).await
    }
}
