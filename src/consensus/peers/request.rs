//! Requests between managers, and the frames that carry them.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    model::{ManagerId, Versions},
    wire,
};

/// Which question a frame asks: a number that is never given to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuestionId(pub u16);

impl fmt::Display for QuestionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "request type {}", self.0)
    }
}

/// A request from one manager to another.
///
/// Ids below 10 belong to this module, ids below 50 to consensus, and ids from 50 on to the modules that build on consensus.
pub trait PeerRequest: Serialize + DeserializeOwned + Send + 'static {
    /// The id of this request type.
    const ID: QuestionId;
    /// The response type.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
}

/// Requests a manager's supported versions, or only checks that it responds. Every manager handles it on every kind of
/// connection that carries requests.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ping;

impl PeerRequest for Ping {
    const ID: QuestionId = QuestionId(0);
    type Answer = Versions;
}

/// The reason why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request was never sent, so it certainly had no effect.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The other manager rejected the request for the given reason, and did nothing.
    #[error("{0}")]
    Refused(String),
    /// The request was sent, but the connection closed or the timeout expired before the response arrived.
    #[error("no response: {0}")]
    Lost(String),
}

/// The responses of all other managers to one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerResponses<T> {
    /// The response of each manager that sent one.
    pub answered: BTreeMap<ManagerId, T>,
    /// The managers that did not respond in time, or rejected the request.
    pub unanswered: Vec<ManagerId>,
}

impl<T> Default for PeerResponses<T> {
    fn default() -> Self {
        Self {
            answered: BTreeMap::new(),
            unanswered: Vec::new(),
        }
    }
}

/// The wire frame of a request.
#[derive(Debug, Serialize, Deserialize)]
pub struct RequestFrame {
    /// The number that matches a response to its request on one connection.
    pub number: u64,
    /// The request type.
    pub id: QuestionId,
    /// The encoded request.
    pub body: Bytes,
    /// The time of sending, in milliseconds since the connection was opened.
    pub sent: u64,
    /// The sender's timeout, in milliseconds after `sent`.
    pub limit: u64,
}

/// The wire frame of a response, which follows the request's number. Variants may only be added.
#[derive(Debug, Serialize, Deserialize)]
pub enum ResponseFrame {
    /// The encoded response.
    Done(Bytes),
    /// The request was rejected for the given reason, and had no effect.
    Refused(String),
    /// The request was handled, but its response is unavailable for the given reason.
    Lost(String),
}

/// A question or an answer in its own form.
///
/// # Errors
/// When it has none.
pub(super) fn encode<T: Serialize>(value: &T) -> Result<Bytes, String> {
    postcard::to_vec(value)
        .map(Bytes::from)
        .map_err(|error| error.to_string())
}

/// Reads it again.
///
/// # Errors
/// When the bytes are something else.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    wire::decode(body).map_err(|error| error.to_string())
}
