//! Client methods for configs.

use bytes::Bytes;
use reqwest::{
    Method,
    header::{CONTENT_TYPE, HeaderValue},
};

use super::{
    Client, ClientError, Condition, Page,
    request::send::Outgoing,
    resources::at,
    types::{Changed, ConfigPut, ConfigView, List},
};
use crate::model::Revision;

/// A config as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigRead {
    /// The value.
    pub value: Bytes,
    /// Its Content-Type.
    pub content_type: String,
    /// Its version.
    pub version: Revision,
    /// The revision that the read shows.
    pub revision: Revision,
}

impl Client {
    /// Writes a config. With a `key`, a repeat of the same call has one effect and one answer.
    ///
    /// # Errors
    /// [`ClientError`]; `precondition_failed` when the condition does not hold.
    pub async fn put_config(
        &self,
        name: &str,
        content_type: &str,
        value: impl Into<Bytes>,
        condition: Condition,
        key: Option<&str>,
    ) -> Result<ConfigPut, ClientError> {
        let unusable = |what: &str| {
            ClientError::Setup(format!(
                "{what} contains characters that are not allowed in an HTTP header"
            ))
        };
        let kind =
            HeaderValue::from_bytes(content_type.as_bytes()).map_err(|_| unusable("the content type"))?;
        let mut request = condition.on(Outgoing::write(Method::PUT, at("configs", name)));
        request.body = value.into();
        request = request.header(CONTENT_TYPE, kind);
        if let Some(key) = key {
            let key = HeaderValue::from_str(key).map_err(|_| unusable("the idempotency key"))?;
            request = request.key(key);
        }
        self.json(request).await
    }

    /// Reads a config. Of the page only freshness counts.
    ///
    /// # Errors
    /// [`ClientError`]; `not_found` when there is none.
    pub async fn get_config(&self, name: &str, fresh: &Page) -> Result<ConfigRead, ClientError> {
        let answer = self.call(fresh.on(Outgoing::read(at("configs", name)))).await?;
        let told = |what: &str| ClientError::Answer(format!("the config has no {what}"));
        let kind = answer
            .headers
            .get(CONTENT_TYPE)
            .and_then(|kind| kind.to_str().ok());
        Ok(ConfigRead {
            content_type: kind.unwrap_or("application/octet-stream").to_owned(),
            version: answer.version().ok_or_else(|| told("ETag"))?,
            revision: answer.revision().ok_or_else(|| told("revision"))?,
            value: answer.body,
        })
    }

    /// The configs by name, without their values.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn configs(&self, page: &Page) -> Result<List<ConfigView>, ClientError> {
        self.page("configs", page).await
    }

    /// Deletes a config.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete_config(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::DELETE, at("configs", name));
        self.json(condition.on(request)).await
    }
}
