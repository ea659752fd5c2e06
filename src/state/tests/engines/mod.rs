//! Tests of engines, adoption and scans.

mod adopt;
mod discovery;
mod observe;
