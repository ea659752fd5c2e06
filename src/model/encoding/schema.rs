//! What a description of the API says of types that are one text in data. Their bounds are those that they are read
//! with; what is a struct, an enum or a number derives its schema.

use utoipa::openapi::{ObjectBuilder, RefOr, Schema, schema::Type};

/// A text that a regular expression matches, if one is given, of at most so many characters.
pub(crate) fn text(about: &str, pattern: &str, longest: usize) -> RefOr<Schema> {
    let text = ObjectBuilder::new().schema_type(Type::String);
    text.description(Some(about.trim()))
        .pattern((!pattern.is_empty()).then_some(pattern))
        .max_length(Some(longest))
        .into()
}

/// Gives a type such a schema, under its own name.
macro_rules! text_schema {
    ($type:ty, $about:expr, $pattern:expr, $longest:expr) => {
        impl utoipa::PartialSchema for $type {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                $crate::encoding::schema::text($about, $pattern, $longest)
            }
        }

        impl utoipa::ToSchema for $type {}
    };
}
pub(crate) use text_schema;
