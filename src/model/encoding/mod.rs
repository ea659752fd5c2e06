//! Serialization support: a binary format that stores each field with its name so that types can gain fields, OpenAPI schemas for
//! types that serialize as strings, and the handling of JSON fields that a reader does not know.

#[cfg(any(test, feature = "test-util"))]
pub mod golden;
pub mod named;
pub(super) mod schema;
pub mod unknown;
