//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`HeartbeatBatchAck`](super::HeartbeatBatchAck).
#[deprecated(note = "use `control::liveness::HeartbeatBatchAck`")]
pub type Counted = super::HeartbeatBatchAck;

/// The former name of [`HeartbeatBatch`](super::HeartbeatBatch).
#[deprecated(note = "use `control::liveness::HeartbeatBatch`")]
pub type Digest = super::HeartbeatBatch;
