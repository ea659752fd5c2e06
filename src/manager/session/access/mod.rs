//! Admits runners and joining managers, issues their certificates, and rate-limits each runner.

pub(super) mod admit;
pub(super) mod certificates;
pub(super) mod limits;
pub(super) mod proposer;
pub(super) mod readmit;
