//! Parameters that many calls take, as the description shows them, with the bounds that they have.

use utoipa::{
    IntoParams, PartialSchema,
    openapi::{
        ObjectBuilder, RefOr, Required, Schema, Type,
        path::{Parameter, ParameterBuilder, ParameterIn},
    },
};

use crate::{
    api_types::{Danger, MailboxState, SearchKind},
    cluster::queries::{
        filters::{MAX_OFFSET, MAX_TEXT},
        tables,
    },
    http::params::{DEFAULT_LIMIT, MAX_LIMIT},
    model::{
        AgentState, ContainerState, EventId, EventType, Name, NamespaceName, ObjectKind, Revision, Selector,
        Subject, hub::MAX_HUB_WAIT,
    },
    request::context::MAX_KEY_BYTES,
};

macro_rules! parameters {
    ($($(#[$doc:meta])* $type:ident = [$($parameter:expr),+];)*) => {
        $(
            $(#[$doc])*
            pub(crate) struct $type;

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
    /// Of a list of objects that namespaces own.
    InNamespace = [query("namespace", "only objects in this namespace; defaults to all that the token can see", NamespaceName::schema())];
    /// Of a list of objects with labels.
    Selected = [query("selector", "only objects with these labels, such as `zone=a,!spot`", selector())];
    /// The start of a page that is selected by position.
    Offset = [query("offset", "the number of items to skip; defaults to 0", offset())];
    /// The text filter of a table.
    NameSearch = [query("q", "only rows whose name contains this text, ignoring case, or whose id starts with it", search_text())];
    /// The state filter and the order of the table of agents.
    AgentColumns = [states::<AgentState>(), sort(tables::agents::COLUMNS)];
    /// The state filter and the order of the table of containers.
    ContainerColumns = [states::<ContainerState>(), sort(tables::containers::COLUMNS)];
    /// The state filter and the order of a table of replicas.
    ReplicaColumns = [states::<AgentState>(), sort(tables::replicas::COLUMNS)];
    /// The state filter and the order of the table of mailboxes.
    MailboxColumns = [states::<MailboxState>(), sort(tables::mailboxes::COLUMNS)];
    /// The kind filter of a search.
    SearchKinds = [query("kind", "only these kinds of objects, separated by commas", any_of::<SearchKind>())];
    /// The type and text filters of events.
    EventSearch = [
        query("event", "only events of these types, separated by commas", any_of::<EventType>()),
        query("q", "only events with this text in their name or reason, ignoring case", search_text())
    ];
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
    /// Of a change that may be dangerous.
    Allowing = [query("allow", "the dangers that this change may have, separated by commas", any_of::<Danger>())];
    /// Of what is about one replica.
    OfReplica = [query("replica", "the replica number; defaults to 1", any_ordinal())];
    /// Of a file or directory in a save.
    InSave = [
        query("at", "the save: a version, an RFC 3339 time, or an age such as `10m ago`; defaults to the latest", text().into()),
        query("replica", "the replica number; defaults to the replica that has the version, and otherwise to 1", ordinal()),
        query("path", "a path in the save, or beside the code; defaults to the whole save", text().into())
    ];
    /// Of a list that covers all replicas.
    OnlyReplica = [query("replica", "only the items of the replica with this number", any_ordinal())];
    /// Of a list of checkpoints.
    WithDigests = [query("digests", "compute the `sha256` of state directories; defaults to true", bool::schema())];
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
    /// The filters of a list of keys.
    KeyFilters = [
        query("prefix", "only keys that start with this text", text().into()),
        query("lost", "only keys whose state no manager has", bool::schema())
    ];
    /// The owner of a state.
    OfState = [
        query("key", "the key", crate::model::hub::Key::schema()),
        query("replica", "the replica number, instead of `key`; without either, replica 1", ordinal())
    ];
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

/// For a call that accepts the number of a replica which cannot exist, and finds nothing.
fn any_ordinal() -> RefOr<Schema> {
    let number = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(0));
    number.maximum(Some(u32::MAX)).into()
}

fn ordinal() -> RefOr<Schema> {
    let number = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1));
    number.maximum(Some(crate::model::MAX_REPLICAS)).into()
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

/// A comma-separated list of the values of the enum `T`.
fn any_of<T: PartialSchema>() -> RefOr<Schema> {
    let schema = serde_json::json!(T::schema());
    let values = schema["enum"].as_array().into_iter().flatten();
    let value = Vec::from_iter(values.filter_map(|value| value.as_str())).join("|");
    text().pattern(Some(format!("^({value})(,({value}))*$"))).into()
}

fn states<T: PartialSchema>() -> Parameter {
    query(
        "state",
        "only rows in these states, separated by commas",
        any_of::<T>(),
    )
}

fn sort(columns: &[&str]) -> Parameter {
    let about = "the column to sort by, with `-` in front for descending order; defaults to `name`, and `state` sorts worst first";
    let orders = columns
        .iter()
        .flat_map(|column| [(*column).to_owned(), format!("-{column}")]);
    query("sort", about, text().enum_values(Some(orders)).into())
}

fn search_text() -> RefOr<Schema> {
    text().max_length(Some(MAX_TEXT)).into()
}

fn offset() -> RefOr<Schema> {
    let number = ObjectBuilder::new().schema_type(Type::Integer);
    number.minimum(Some(0)).maximum(Some(MAX_OFFSET)).into()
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
