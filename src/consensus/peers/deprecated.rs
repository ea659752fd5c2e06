//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`ResponseFrame`](super::ResponseFrame).
#[cfg(feature = "fuzzing")]
#[deprecated(note = "use `peers::ResponseFrame`")]
pub use super::ResponseFrame as Answered;

/// The former name of [`PeerResponses`](super::PeerResponses).
#[deprecated(note = "use `peers::PeerResponses`")]
pub use super::PeerResponses as Answers;

/// The former name of [`RequestError`](super::RequestError).
#[deprecated(note = "use `peers::RequestError`")]
pub use super::RequestError as AskError;

/// The former name of [`RequestFrame`](super::RequestFrame).
#[cfg(feature = "fuzzing")]
#[deprecated(note = "use `peers::RequestFrame`")]
pub type Asked = super::RequestFrame;

/// The former name of [`ConnectionKind`](super::ConnectionKind).
#[deprecated(note = "use `peers::ConnectionKind`")]
pub use super::ConnectionKind as Lane;

/// The former name of [`LocalNode`](super::LocalNode).
#[deprecated(note = "use `peers::LocalNode`")]
pub type Me = super::LocalNode;

/// The former name of [`PeerRequest`](super::PeerRequest).
#[deprecated(note = "use `peers::PeerRequest`")]
pub use super::PeerRequest as Question;

/// The former name of [`MembershipStatus`](super::MembershipStatus).
#[deprecated(note = "use `peers::MembershipStatus`")]
pub use super::MembershipStatus as Standing;
