//! Serialization support: the binary format with field names, OpenAPI schemas for string types, and unknown JSON fields.

#[cfg(test)]
pub(crate) mod golden;
pub mod named;
pub(super) mod schema;
#[cfg(feature = "program")]
pub(crate) mod unknown;
