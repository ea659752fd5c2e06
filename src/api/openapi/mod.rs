//! Builds the OpenAPI 3.1 document from the handlers' annotations, and adds shared parameters, error responses and examples.

mod error_responses;
mod examples;
mod namespaces;
pub(super) mod parameters;

use std::collections::BTreeMap;

use axum::http::StatusCode;
use utoipa::{
    Modify, OpenApi,
    openapi::{
        self, HttpMethod, Ref, RefOr, Schema,
        path::Operation,
        schema::ArrayItems,
        security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme},
    },
};

use super::Routes;
use crate::api_types::LogLine;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Quorate",
        description = "A replicated control plane for agents that run inside containers. Any manager \
            serves any request. Errors are `application/problem+json` with a stable `code`; 504 means that \
            the outcome is unknown, and a 500 must be treated the same way. Every other error means that nothing \
            was changed. A write that accepts `Idempotency-Key` can be retried with the same key and takes effect once. \
            The `Quorate-Revision` header gives the revision that a response reflects."
    ),
    modifiers(&Bearer),
    components(schemas(error_responses::Problem, crate::api_types::DangerReport, LogLine))
)]
struct Api;

struct Bearer;

impl Modify for Bearer {
    fn modify(&self, api: &mut openapi::OpenApi) {
        let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).build();
        let components = api.components.get_or_insert_default();
        components.add_security_scheme("token", SecurityScheme::Http(scheme));
        api.security = Some(vec![SecurityRequirement::new("token", [""; 0])]);
    }
}

/// Routes to add to, described as a whole.
pub fn described() -> Routes {
    Routes::with_openapi(Api::openapi())
}

/// The description as JSON.
pub fn document(mut description: openapi::OpenApi) -> String {
    for path in description.paths.paths.values_mut() {
        for (method, operation) in [
            (HttpMethod::Get, &mut path.get),
            (HttpMethod::Put, &mut path.put),
            (HttpMethod::Post, &mut path.post),
            (HttpMethod::Delete, &mut path.delete),
        ] {
            if let Some(operation) = operation {
                say_who_may(&method, operation);
                namespaces::mark(operation);
                error_responses::describe(&method, operation);
                say_what_answers_are(operation);
                examples::add(operation);
            }
        }
    }
    if let Some(components) = &mut description.components {
        refer_to_items(&mut components.schemas);
    }
    // Made of strings and maps only, which always can be written as JSON.
    description.to_json().unwrap_or_default()
}

/// The least role that a call needs is the scope of its token. Where the handler does not say, reading is for viewers and
/// changing for operators.
fn say_who_may(method: &HttpMethod, operation: &mut Operation) {
    let role = if *method == HttpMethod::Get {
        "viewer"
    } else {
        "operator"
    };
    let usual = || vec![SecurityRequirement::new("token", [role])];
    operation.security.get_or_insert_with(usual);
}

/// Whether a call needs no token.
pub(super) fn is_open(operation: &Operation) -> bool {
    let needed = operation.security.as_ref();
    needed.is_some_and(|needed| *needed == [SecurityRequirement::default()])
}

/// An answer has to be described, if only by the name of its status.
fn say_what_answers_are(operation: &mut Operation) {
    for (status, answer) in &mut operation.responses.responses {
        let status = StatusCode::from_bytes(status.as_bytes()).ok();
        if let (RefOr::T(answer), Some(status)) = (answer, status)
            && answer.description.is_empty()
        {
            answer.description = status.canonical_reason().unwrap_or("Response").to_owned();
        }
    }
}

/// Lets lists refer to what they are made of. It is written out in each of them otherwise, and would be another type
/// in clients that are generated.
fn refer_to_items(schemas: &mut BTreeMap<String, RefOr<Schema>>) {
    let names: Vec<_> = schemas.keys().cloned().collect();
    for list in &names {
        let Some(("List" | "TablePage", item)) = list.split_once('_') else {
            continue;
        };
        if schemas.contains_key(item)
            && let Some(RefOr::T(Schema::Object(list))) = schemas.get_mut(list)
            && let Some(RefOr::T(Schema::Array(items))) = list.properties.get_mut("items")
        {
            let item = Ref::from_schema_name(item);
            items.items = ArrayItems::RefOrSchema(Box::new(item.into()));
        }
    }
}

#[cfg(test)]
mod tests;
