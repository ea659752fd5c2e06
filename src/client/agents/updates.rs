//! Updates that keep what this client does not know.
//!
//! A `PUT` replaces a whole spec, and a typed spec has no room for the fields of a newer manager. So each typed update
//! first reads the object, and copies such fields into the request.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    Client, ClientError,
    model::unknown::{StandIns, restore},
    request::{lenient::decode_with_original, originals::Original, send::Outgoing},
};

impl Client {
    /// Reads an object. Returns its JSON if it exists and a `T` does not hold all of it.
    pub(crate) async fn original<T: DeserializeOwned>(
        &self,
        request: Outgoing,
    ) -> Result<Option<Original>, ClientError> {
        match self.call(request).await {
            // The update itself reports that.
            Err(error) if error.status() == Some(404) => Ok(None),
            answer => match decode_with_original::<T>(&answer?.body) {
                Ok((_, original)) => Ok(original),
                Err(error) => Err(ClientError::Answer(error.to_string())),
            },
        }
    }
}

/// `edited`, with the unknown fields and values that `original` has at the JSON pointer `at`.
pub(crate) fn with_unknown(mut edited: Value, original: Option<&Original>, at: &str) -> Value {
    if let Some(original) = original
        && let (Some(reduced), Some(sent)) = (original.reduced.pointer(at), original.sent.pointer(at))
    {
        restore(reduced, sent, &mut edited, StandIns::Restore);
    }
    edited
}
