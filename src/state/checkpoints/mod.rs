//! Records checkpoints, the blobs that they reference, and blobs of which no manager has an intact copy.

mod checkpoint;
mod lost_blobs;
