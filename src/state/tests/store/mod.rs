//! Tests of encodings, snapshots, change tracking and idempotency keys.

mod changes;
mod codec;
mod golden;
mod journal;
mod replay;
mod requests;
