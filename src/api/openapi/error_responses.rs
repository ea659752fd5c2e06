//! Lists each endpoint's error responses in the OpenAPI document: every `code` with its status.
//!
//! Errors that are specific to an endpoint are declared on its handler, where each description starts with the code in backticks.
//! Errors that follow from an endpoint's inputs (a token, a body, a precondition, an idempotency key) are the same everywhere,
//! and are added here.

use std::collections::BTreeMap;

use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        ArrayBuilder, Content, HttpMethod, ObjectBuilder, Ref, RefOr, Response, Schema, Type,
        extensions::ExtensionsBuilder,
        path::{Operation, ParameterIn},
        schema::AdditionalProperties,
    },
};

use super::is_open;
use crate::http::Code;

/// An error answer, as the description shows it.
pub(crate) struct Problem;

impl ToSchema for Problem {}

impl PartialSchema for Problem {
    fn schema() -> RefOr<Schema> {
        let text = |about: &str| {
            ObjectBuilder::new()
                .schema_type(Type::String)
                .description(Some(about))
        };
        let codes = text("A stable, machine-readable error code.");
        let status = ObjectBuilder::new()
            .schema_type(Type::Integer)
            .description(Some("The HTTP status."));
        ObjectBuilder::new()
            .schema_type(Type::Object)
            .description(Some(
                "An error response (RFC 9457). Some codes add members that are not listed here, \
                 such as `current`, the object whose version did not match.",
            ))
            .property("type", text("`urn:quorate:problem:` followed by the code."))
            .property(
                "title",
                text("A short summary, the same for every error with this code."),
            )
            .property("status", status)
            .property(
                "code",
                codes.enum_values(Some(Code::ALL.iter().map(|code| code.as_str()))),
            )
            .property("detail", text("What went wrong, and what to do."))
            .property(
                "dangers",
                ArrayBuilder::new()
                    .items(Ref::from_schema_name("DangerReport"))
                    .description(Some("For `dangerous_change`: the reasons.")),
            )
            .additional_properties(Some(AdditionalProperties::FreeForm(true)))
            .required("type")
            .required("title")
            .required("status")
            .required("code")
            .required("detail")
            .into()
    }
}

/// The codes that a description names, in backticks.
pub(crate) fn named(description: &str) -> impl Iterator<Item = Code> {
    let words = description.split('`').skip(1).step_by(2);
    words.filter_map(|word| Code::ALL.iter().copied().find(|code| code.as_str() == word))
}

/// What the call of any method may be refused for, by what it takes.
fn general(method: &HttpMethod, operation: &Operation) -> Vec<Code> {
    use Code as C;
    let parameters = operation.parameters.iter().flatten();
    let parameters: Vec<_> = parameters
        .filter_map(|parameter| match parameter {
            RefOr::T(parameter) => Some(parameter),
            RefOr::Ref(_) => None,
        })
        .collect();
    let takes = |name: &str| parameters.iter().any(|parameter| parameter.name == name);
    let mut codes = vec![
        C::InvalidParameter,
        C::Misdirected,
        C::Unauthenticated,
        C::TokenExpired,
        C::Forbidden,
        C::Overloaded,
        C::RateLimited,
        C::Internal,
        C::NoQuorum,
        C::Stopping,
    ];
    let mut add = |when: bool, more: &[Code]| {
        if when {
            codes.extend(more);
        }
    };
    let has_path = parameters
        .iter()
        .any(|parameter| parameter.parameter_in == ParameterIn::Path);
    add(has_path, &[C::InvalidName]);
    add(takes("min_revision"), &[C::Ahead, C::Behind]);
    add(takes("namespace"), &[C::NotFound]);
    add(takes("after") || takes("since"), &[C::Ahead]);
    add(takes("Last-Event-ID"), &[C::InvalidRequest]);
    let changes = *method != HttpMethod::Get;
    add(changes || takes("If-None-Match"), &[C::InvalidPrecondition]);
    // Those that take no key refuse one, and those that take no body all of it.
    let sent = [
        C::InvalidRequest,
        C::InvalidIdempotencyKey,
        C::BodyTimeout,
        C::TooLarge,
        C::NoRoom,
    ];
    add(changes, &sent);
    add(
        takes("Idempotency-Key"),
        &[C::NotFinalized, C::IdempotencyKeyReused, C::OutcomeUnknown],
    );
    if let Some(RefOr::T(body)) = &operation.request_body {
        let is_json = body.content.contains_key("application/json");
        add(true, &[C::UnsupportedMediaType]);
        add(is_json, &[C::MalformedJson, C::UnknownField, C::InvalidField]);
    }
    codes
}

/// Adds all that a call may be refused for to its answers.
pub(super) fn describe(method: &HttpMethod, operation: &mut Operation) {
    // A call without a token and without a body is never rejected.
    if is_open(operation) && operation.request_body.is_none() {
        return;
    }
    let mut all: BTreeMap<String, Vec<Code>> = BTreeMap::new();
    for code in general(method, operation) {
        all.entry(code.status().as_str().to_owned())
            .or_default()
            .push(code);
    }
    let answers = &mut operation.responses.responses;
    for (status, answer) in answers.iter() {
        if let (true, RefOr::T(answer)) = (status.as_str() >= "400", answer) {
            let own = all.entry(status.clone()).or_default();
            own.retain(|code| !named(&answer.description).any(|named| named == *code));
        }
    }
    for (status, codes) in all {
        let answer = answers
            .entry(status)
            .or_insert_with(|| RefOr::T(Response::default()));
        let RefOr::T(answer) = answer else { continue };
        let own = Some(std::mem::take(&mut answer.description)).filter(|own| !own.is_empty());
        let added = codes
            .iter()
            .map(|code| format!("`{}`: {}", code.as_str(), code.title()));
        answer.description = own.into_iter().chain(added).collect::<Vec<_>>().join("; ");
        let codes: Vec<_> = named(&answer.description).map(Code::as_str).collect();
        answer.extensions = Some(ExtensionsBuilder::new().add("x-codes", codes).build());
        let problem = Content::new(Some(Ref::from_schema_name("Problem")));
        answer
            .content
            .insert("application/problem+json".to_owned(), RefOr::T(problem));
    }
}
