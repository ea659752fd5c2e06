//! Serialization support: a binary format that stores each field with its name so that types can gain fields, OpenAPI schemas for
//! types that serialize as strings, and the handling of JSON fields that a reader does not know.

#[cfg(any(test, feature = "test-util"))]
pub mod golden;
pub mod named;
pub(super) mod schema;
pub mod unknown;

use std::convert::Infallible;

/// Why a value has no postcard form.
pub type EncodeError = postcard::SerializerError<Infallible, Infallible>;

/// Why bytes are not the postcard form of a value.
pub type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;
