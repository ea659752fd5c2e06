//! Parses and validates HTTP requests: paths, query parameters, bodies and preconditions.

pub mod body;
pub mod params;
pub mod path;
pub mod precondition;
mod right_form;
pub mod semantics;
