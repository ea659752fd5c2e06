//! Parameters that many calls take, as the description shows them, with the bounds that they have.

use utoipa::{
    IntoParams, PartialSchema,
    openapi::{
        ObjectBuilder, RefOr, Required, Schema, Type,
        path::{Parameter, ParameterBuilder, ParameterIn},
    },
};

use crate::{
    api::request::context::MAX_KEY_BYTES,
    http::params::{DEFAULT_LIMIT, MAX_LIMIT},
    model::{EventId, Name, ObjectKind, Revision, Selector, Subject, hub::MAX_HUB_WAIT},
};

macro_rules! parameters {
    ($($(#[$doc:meta])* $type:ident = [$($parameter:expr),+];)*) => {
        $(
            $(#[$doc])*
            pub(in crate::api) struct $type;

            impl IntoParams for $type {
                fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
                    vec![$($parameter),+]
                }
            }
        )*
    };
}

parameters! {
    /// Of a read.
    Fresh = [
        query("consistency", "the read consistency; defaults to `linearizable`", one_of(&["linearizable", "stale", "cached"])),
        query("min_revision", "wait until this revision is applied; 409 if the cluster has not reached it", revision())
    ];
    /// Of what every manager tells of itself.
    Local = [query("consistency", "the response is the manager's local view, whichever value is set", one_of(&["stale", "cached"]))];
    /// Of a list that is shown at once.
    Limited = [query("limit", "the maximum number of items", limit())];
    /// Of a list in pages.
    Paged = [
        query("limit", "the maximum number of items", limit()),
        query("continue", "the `continue` value from the previous page; any other value returns 400", text().into())
    ];
    /// Of a list of objects with labels.
    Selected = [query("selector", "only objects with these labels, such as `zone=a,!spot`", selector())];
    /// Of a list of events.
    Kind = [query("kind", "only events about this kind of object", one_of(&Subject::KINDS.map(ObjectKind::as_str)))];
    /// Of a stream of events.
    LastEvent = [header("Last-Event-ID", "the id of the last event received, to resume a stream", EventId::schema())];
    /// Of a stream of a config's values.
    LastValue = [header("Last-Event-ID", "the id of the last event received, to resume a stream", value_told())];
    /// Of a stream of a replica's log.
    LastLine = [header("Last-Event-ID", "the id of the last event received, to resume a stream", text().pattern(Some("^[0-9]{1,19}:[0-9]{1,19}$")).into())];
    /// Of a change of an agent.
    Tried = [query("dry_run", "preview the change without applying it; returns 200", bool::schema())];
    /// Of what is about one replica.
    OfReplica = [query("replica", "the replica number; defaults to 1", revision())];
    /// Of the bytes of a checkpoint that are read from somewhere on.
    FromOffset = [query("offset", "the number of bytes to skip; 400 if beyond the end", revision())];
    /// Of the bytes of a checkpoint that are sent in parts.
    InParts = [
        query("sha256", "the SHA-256 of the whole checkpoint; requires `size`", text().pattern(Some("^[0-9a-f]{64}$")).into()),
        query("size", "the size of the whole checkpoint in bytes; requires `sha256`", revision()),
        query("offset", "the byte offset of this part; defaults to 0", revision())
    ];
    /// Of a part of a bundle.
    BundlePart = [
        query("size", "the size of the whole bundle in bytes; defaults to the size of this part", revision()),
        query("offset", "the byte offset of this part; defaults to 0", revision())
    ];
    /// Of a plan of a rebalance.
    MaxMoves = [query("max_moves", "the maximum number of moves; defaults to 10", limit())];
    /// Of a call that sends messages.
    OfInbox = [query("inbox", "the inbox for receipts, or the inbox that received the request being replied to", Name::schema())];
    /// Of a request to an agent.
    ReplyWithin = [query("timeout", "seconds to wait for the reply; defaults to 30", seconds_to_wait())];
    /// Of a list of mailboxes, or of their dead letters.
    OfOwner = [query("name", "only items of the agent or inbox with this name", Name::schema())];
    /// Of a read of one object.
    UnlessKnown = [header("If-None-Match", "`*` or a list of ETags; returns 304 if the version matches", tags())];
    /// Of a put of a config or a secret. The schema stays an enum, because generated clients have a type for it.
    Excluding = [header("If-None-Match", "`*` returns 412 if the object exists. ETags are also accepted, and return 412 if the version matches", one_of(&["*"]))];
    /// Of a change of an object that is there.
    Expecting = [header("If-Match", "`*` or a list of ETags; returns 412 unless the version matches", tags())];
    /// Of a write that may make an object.
    OnlyCreate = [header("If-None-Match", "`*` returns 412 if the object exists", one_of(&["*"]))];
    /// Of a change that the log remembers.
    Keyed = [header("Idempotency-Key", "retries with the same key take effect only once and return the same response", key())];
}

fn query(name: &str, about: &str, schema: RefOr<Schema>) -> Parameter {
    parameter(ParameterIn::Query, name, about, schema)
}

fn header(name: &str, about: &str, schema: RefOr<Schema>) -> Parameter {
    parameter(ParameterIn::Header, name, about, schema)
}

fn parameter(place: ParameterIn, name: &str, about: &str, schema: RefOr<Schema>) -> Parameter {
    ParameterBuilder::new()
        .name(name)
        .parameter_in(place)
        .required(Required::False)
        .description(Some(about))
        .schema(Some(schema))
        .build()
}

fn text() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String)
}

fn one_of(words: &[&str]) -> RefOr<Schema> {
    text().enum_values(Some(words.iter().copied())).into()
}

fn limit() -> RefOr<Schema> {
    let number = ObjectBuilder::new().schema_type(Type::Integer);
    let bounded = number.minimum(Some(1)).maximum(Some(MAX_LIMIT));
    bounded.default(Some(DEFAULT_LIMIT.into())).into()
}

fn seconds_to_wait() -> RefOr<Schema> {
    let number = ObjectBuilder::new().schema_type(Type::Integer);
    number
        .minimum(Some(1))
        .maximum(Some(MAX_HUB_WAIT.as_secs()))
        .into()
}

fn revision() -> RefOr<Schema> {
    Revision::schema()
}

fn selector() -> RefOr<Schema> {
    text().pattern(Some(Selector::PATTERN)).into()
}

fn tags() -> RefOr<Schema> {
    text()
        .pattern(Some(r#"^(\*|(W/)?"[0-9]+"(, *(W/)?"[0-9]+")*)$"#))
        .into()
}

fn value_told() -> RefOr<Schema> {
    text().pattern(Some("^(gone-)?[0-9]{1,19}$")).into()
}

fn key() -> RefOr<Schema> {
    let visible = text().pattern(Some("^[!-~]+$")).min_length(Some(1));
    visible.max_length(Some(MAX_KEY_BYTES)).into()
}
