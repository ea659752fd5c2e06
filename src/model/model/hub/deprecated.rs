//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`SendAck`](super::SendAck).
#[deprecated(note = "use `model::hub::SendAck`")]
pub type Accepted = super::SendAck;

/// The former name of [`FetchResult`](super::FetchResult).
#[deprecated(note = "use `model::hub::FetchResult`")]
pub type Fetched = super::FetchResult;

/// The former name of [`HubResponse`](super::HubResponse).
#[deprecated(note = "use `model::hub::HubResponse`")]
pub use super::HubResponse as HubAnswer;

/// The former name of [`HubCaller`](super::HubCaller).
#[deprecated(note = "use `model::hub::HubCaller`")]
pub use super::HubCaller as Party;

/// The former name of [`OutgoingMessage`](super::OutgoingMessage).
#[deprecated(note = "use `model::hub::OutgoingMessage`")]
pub type Post = super::OutgoingMessage;

/// The former name of [`SendResult`](super::SendResult).
#[deprecated(note = "use `model::hub::SendResult`")]
pub type Sent = super::SendResult;

/// The former name of [`OrderingKey`](super::OrderingKey).
#[deprecated(note = "use `model::hub::OrderingKey`")]
pub use super::OrderingKey as Series;

/// The former name of [`ProcessIdentity`](super::ProcessIdentity).
#[deprecated(note = "use `model::hub::ProcessIdentity`")]
pub type Stamp = super::ProcessIdentity;

/// The former name of [`Disposition`](super::Disposition).
#[deprecated(note = "use `model::hub::Disposition`")]
pub use super::Disposition as Verdict;
