//! Names of earlier releases, kept so that programs which use them still compile.

use crate::model;

/// The former path of [`model::BreakerThreshold`].
#[deprecated(note = "use `model::BreakerThreshold`")]
pub type Mass = model::BreakerThreshold;

/// The former path of [`model::LivenessTimeouts`].
#[deprecated(note = "use `model::LivenessTimeouts`")]
pub type Windows = model::LivenessTimeouts;

/// The former name of [`LivenessTransition`](super::LivenessTransition).
#[deprecated(note = "use `plan::LivenessTransition`")]
pub type Judgement = super::LivenessTransition;
