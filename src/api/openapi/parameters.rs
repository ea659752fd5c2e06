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
        query("consistency", "how fresh the answer is to be; `linearizable` when left out", one_of(&["linearizable", "stale", "cached"])),
        query("min_revision", "wait until this revision is applied; 409 where the cluster has not reached it", revision())
    ];
    /// Of what every manager tells of itself.
    Local = [query("consistency", "the answer is local whatever is asked for", one_of(&["stale", "cached"]))];
    /// Of a list that is shown at once.
    Limited = [query("limit", "how many items at most", limit())];
    /// Of a list in pages.
    Paged = [
        query("limit", "how many items at most", limit()),
        query("continue", "`continue` of the page before; 400 for anything else", text().into())
    ];
    /// Of a list of objects with labels.
    Selected = [query("selector", "only objects with these labels, such as `zone=a,!spot`", selector())];
    /// Of a list of events.
    Kind = [query("kind", "only those of this kind of object", one_of(&Subject::KINDS.map(ObjectKind::word)))];
    /// Of a stream of events.
    LastEvent = [header("Last-Event-ID", "of the last event that a broken stream gave", EventId::schema())];
    /// Of a stream of a config's values.
    LastValue = [header("Last-Event-ID", "of the last event that a broken stream gave", value_told())];
    /// Of a stream of a replica's log.
    LastLine = [header("Last-Event-ID", "of the last event that a broken stream gave", text().pattern(Some("^[0-9]{1,19}:[0-9]{1,19}$")).into())];
    /// Of a change of an agent.
    Tried = [query("dry_run", "only tell what it would lead to, with 200", bool::schema())];
    /// Of what is about one replica.
    OfReplica = [query("replica", "which replica; the first when left out", revision())];
    /// Of the bytes of a checkpoint that are read from somewhere on.
    FromOffset = [query("offset", "how many bytes to leave out; 400 beyond the end", revision())];
    /// Of the bytes of a checkpoint that are sent in parts.
    InParts = [
        query("sha256", "of all parts together; with `size`", text().pattern(Some("^[0-9a-f]{64}$")).into()),
        query("size", "bytes of all parts together; with `sha256`", revision()),
        query("offset", "where this part begins; 0 when left out", revision())
    ];
    /// Of a plan of a rebalance.
    MaxMoves = [query("max_moves", "how many moves at most; 10 when left out", limit())];
    /// Of a call that sends messages.
    OfInbox = [query("inbox", "the inbox that gets receipts, or that got the request which is answered", Name::schema())];
    /// Of a request to an agent.
    ReplyWithin = [query("timeout", "seconds to wait for the reply; 30 when left out", seconds_to_wait())];
    /// Of a list of mailboxes, or of their dead letters.
    OfOwner = [query("name", "only those of the agent or the inbox with this name", Name::schema())];
    /// Of a read of one object.
    UnlessKnown = [header("If-None-Match", "304 when the version is among these: `*`, or ETags", tags())];
    /// Of a put of a config or a secret. The schema stays an enum, because generated clients have a type for it.
    Excluding = [header("If-None-Match", "`*`: 412 if it exists. ETags are also accepted: 412 if its version is among them", one_of(&["*"]))];
    /// Of a change of an object that is there.
    Expecting = [header("If-Match", "412 unless the version is among these: `*`, or ETags", tags())];
    /// Of a write that may make an object.
    OnlyCreate = [header("If-None-Match", "`*`: 412 if it exists", one_of(&["*"]))];
    /// Of a change that the log remembers.
    Keyed = [header("Idempotency-Key", "a repeat with the same key has one effect and one answer", key())];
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
