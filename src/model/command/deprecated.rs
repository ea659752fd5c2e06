//! Names of earlier releases, kept so that programs which use them still compile.

use super::Binding;
use crate::model::ObjectKind;

/// The former name of [`ObjectKind`].
#[deprecated(note = "use `model::ObjectKind`")]
pub type Kind = ObjectKind;

/// The former name of [`Binding`].
#[deprecated(note = "use `command::Binding`")]
pub type Placement = Binding;

/// The former name of [`Precondition`](super::Precondition).
#[deprecated(note = "use `command::Precondition`")]
pub use super::Precondition as Condition;

/// The former name of [`LocateResult`](super::LocateResult).
#[deprecated(note = "use `command::LocateResult`")]
pub use super::LocateResult as EngineAnswer;

/// The former name of [`HubOp`](super::HubOp).
#[deprecated(note = "use `command::HubOp`")]
pub use super::HubOp as Errand;

/// The former name of [`HubOpResult`](super::HubOpResult).
#[deprecated(note = "use `command::HubOpResult`")]
pub type ErrandAnswer = super::HubOpResult;

/// The former name of [`ControllerKind`](super::ControllerKind).
#[deprecated(note = "use `command::ControllerKind`")]
pub use super::ControllerKind as Loop;

/// The former name of [`DenialReason`](super::DenialReason).
#[deprecated(note = "use `command::DenialReason`")]
pub use super::DenialReason as Offence;

/// The former name of [`IdempotencyKey`](super::IdempotencyKey).
#[deprecated(note = "use `command::IdempotencyKey`")]
pub type RequestKey = super::IdempotencyKey;
