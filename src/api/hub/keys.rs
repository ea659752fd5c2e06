//! The endpoints for the keys and states of an agent.
//!
//! A key is a query parameter and not a path segment, because clients and proxies rewrite segments such as `..`. Keys and states
//! are users' data, so even reading them requires the operator role.

use std::{ops::Bound, sync::Arc};

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    response::Response,
};
use serde_json::value::RawValue;

use crate::{
    App, Routes,
    api_types::{Changed, KeyView, List, StateDetails, StatePut, StateRequest},
    command::{Command, HubCommand, KeyCommand, Outcome},
    http::{
        Code, Problem, body,
        params::{Paging, Params, refused, write_continue},
        precondition,
    },
    model::{
        Agent, MAX_REPLICAS, Name, ReplicaId,
        hub::{Delivery, Key, MAX_STATE_BYTES, MailboxId, MessageView, StateOwner, StateValue, TimerView},
    },
    openapi::parameters::{Expecting, Fresh, KeyFilters, Keyed, OfState, OnlyCreate, Paged},
    request::{
        read::SCAN_AT_MOST,
        resource::{self, Named},
    },
    security::Action,
    state::{self, KeyStore, Record, Usage},
};

const MESSAGES_SHOWN: usize = 20;

/// The largest state, and the JSON around it.
const MAX_BODY_BYTES: usize = MAX_STATE_BYTES + 1024;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, put, delete)
}

fn owner_in(params: &Params) -> Result<StateOwner, Problem> {
    let key = params.parse("key", "a key of 1 to 256 bytes")?;
    match (key, params.parse::<u32>("replica", "a replica number")?) {
        (Some(key), None) => Ok(StateOwner::Key(key)),
        (None, Some(ordinal @ 1..=MAX_REPLICAS)) => Ok(StateOwner::Replica(ordinal)),
        (None, None) => Ok(StateOwner::Replica(1)),
        (None, Some(_)) => Err(refused(format!("`replica` must be 1 to {MAX_REPLICAS}"))),
        (Some(_), Some(_)) => Err(refused("give either `key` or `replica`, not both".into())),
    }
}

fn is_lost(state: &state::State, value: &StateValue) -> bool {
    matches!(value, StateValue::Packed(pack, _) if state.is_blob_lost(pack.id))
}

fn find<'a>(
    state: &'a state::State,
    agent: &Agent,
    owner: &StateOwner,
) -> Result<(&'a Arc<KeyStore>, &'a Record), Problem> {
    let found = state
        .key_store(agent.id)
        .and_then(|store| Some((store, store.record(owner)?)));
    found.ok_or_else(|| {
        let name = &agent.spec.name;
        let detail = match owner {
            StateOwner::Key(key) => format!("agent `{name}` has no key {:?}", key.as_str()),
            StateOwner::Replica(ordinal) => format!("replica {name}/{ordinal} has no committed state"),
        };
        Problem::new(Code::NotFound, detail)
    })
}

/// List an agent's keys
///
/// Sorted by the keys' bytes.
#[utoipa::path(get, path = "/api/v1/agents/{name}/keys", tag = "hub",
    operation_id = "keys.list", security(("token" = ["operator"])),
    params(("name" = Name, Path, description = "name or id"), KeyFilters, Fresh, Paged),
    responses((status = 200, body = List<KeyView>), (status = 404, description = "`not_found`: there is no such agent")))]
pub(super) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&[
        "prefix",
        "lost",
        "consistency",
        "min_revision",
        "limit",
        "continue",
    ])?;
    let (paging, only_lost) = (Paging::of(&params)?, params.flag("lost")?);
    let (prefix, after) = (params.get("prefix").unwrap_or_default(), paging.after::<Key>()?);
    let from = match (after.filter(|after| after.as_str() >= prefix), prefix.parse()) {
        (Some(after), _) => Bound::Excluded(StateOwner::Key(after)),
        (None, Ok(first)) => Bound::Included(StateOwner::Key(first)),
        (None, Err(_)) => Bound::Excluded(StateOwner::Replica(u32::MAX)),
    };
    let view = app.view(&params).await?;
    let (agent, state) = (resource::named::<Agent>(&view, &name)?, &*view.state);
    let (mut items, mut next) = (Vec::new(), None);
    if let Some(store) = state.key_store(agent.id) {
        let records = store.records(from).map_while(|(owner, record)| {
            let key = owner.key().filter(|key| key.as_str().starts_with(prefix))?;
            Some((owner, key, record))
        });
        let mut records = records.enumerate().peekable();
        while let Some((scanned, (owner, key, record))) = records.next() {
            let value = store.value(record);
            let lost = is_lost(state, &value);
            if lost || !only_lost {
                let (waiting, dead) = state.key_backlog(agent.id, key);
                items.push(KeyView {
                    key: key.clone(),
                    version: record.version,
                    bytes: value.bytes(),
                    updated_at: record.updated,
                    timers: store.timers(owner).count(),
                    waiting: waiting.messages,
                    dead_letters: dead.messages,
                    lost,
                });
            }
            if items.len() == paging.limit || scanned >= SCAN_AT_MOST {
                next = records.peek().map(|_| write_continue(key.as_str()));
                break;
            }
        }
    }
    let revision = state.revision();
    Ok(view.json(&List {
        items,
        next,
        revision,
    }))
}

/// The waiting messages, the dead letters, and the first of the waiting messages.
fn backlog(state: &state::State, agent: &Agent, owner: &StateOwner) -> (Usage, Usage, Vec<Delivery>) {
    match *owner {
        StateOwner::Key(ref key) => {
            let (waiting, dead) = state.key_backlog(agent.id, key);
            (waiting, dead, state.key_messages(agent.id, key))
        }
        StateOwner::Replica(ordinal) => {
            let id = MailboxId::Replica(ReplicaId {
                agent: agent.id,
                ordinal,
            });
            let mailbox = state.mailbox(&id);
            let messages = mailbox.into_iter().flat_map(|mailbox| mailbox.messages());
            let first = messages.take(MESSAGES_SHOWN).cloned().map(Delivery::first);
            let waiting = mailbox.map(|mailbox| mailbox.usage()).unwrap_or_default();
            (waiting, state.dead_letters_of(&id), first.collect())
        }
    }
}

/// Get the state of a key or a replica
///
/// Also returns its timers and the first messages that wait for it.
#[utoipa::path(get, path = "/api/v1/agents/{name}/state", tag = "hub",
    operation_id = "keys.get", security(("token" = ["operator"])),
    params(("name" = Name, Path, description = "name or id"), OfState, Fresh),
    responses(
        (status = 200, body = StateDetails),
        (status = 404, description = "`not_found`: there is no such agent or key, or the replica has no state"),
    ))]
pub(super) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["key", "replica", "consistency", "min_revision"])?;
    let (owner, view) = (owner_in(&params)?, app.view(&params).await?);
    let (agent, state) = (resource::named::<Agent>(&view, &name)?, &*view.state);
    let (store, record) = find(state, agent, &owner)?;
    let mut value = store.value(record);
    let lost = is_lost(state, &value);
    if !lost {
        Box::pin(app.hub().load_state(&mut value)).await?;
    }
    let (waiting, dead, messages) = backlog(state, agent, &owner);
    let mut response = view.json(&StateDetails {
        address: owner.address(&agent.spec.name),
        version: record.version,
        updated_at: record.updated,
        state: value.to_json().unwrap_or_else(|| RawValue::NULL.to_owned()),
        lost,
        timers: store
            .timers(&owner)
            .map(|(name, timer)| TimerView::new(name, timer))
            .collect(),
        waiting: waiting.messages,
        dead_letters: dead.messages,
        messages: messages
            .iter()
            .take(MESSAGES_SHOWN)
            .map(MessageView::from)
            .collect(),
    });
    response
        .headers_mut()
        .insert(header::ETAG, precondition::etag(record.version));
    Ok(response)
}

/// Replace the state of a key or a replica
///
/// Creates the key if necessary. A handler that is running with the old version has its commit rejected, and gets its message
/// again. The body may exceed `api.max_body`.
#[utoipa::path(put, path = "/api/v1/agents/{name}/state", tag = "hub",
    operation_id = "keys.put",
    params(("name" = Name, Path, description = "name or id"), OfState, Expecting, OnlyCreate, Keyed),
    request_body = StateRequest,
    responses(
        (status = 200, description = "Replaced", body = StatePut),
        (status = 201, description = "Created", body = StatePut),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`busy`: the agent is not keyed; `quota_exceeded`: a limit in the agent's `keys` is reached"),
        (status = 412, description = "`precondition_failed`: the version does not match"),
    ))]
pub(super) async fn put(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let (agent, owner) = (
        call.name_in::<Name>(Agent::AT)?,
        owner_in(&call.params(&["key", "replica"])?)?,
    );
    let condition = precondition::for_write(call.headers())?;
    body::expect_json(call.headers())?;
    let json = call.large_bytes(MAX_BODY_BYTES).await?;
    let mut state = StateValue::from_json(&body::parse::<StateRequest>(&json)?.state);
    state.check()?;
    let origin = call.origin(&json)?;
    let stored = Box::pin(app.hub().store_state(&mut state)).await?;
    let command = KeyCommand::Put {
        agent,
        owner,
        state,
        stored,
        condition,
    };
    let accepted = app
        .write(origin, Command::Hub(HubCommand::Keys(command)), |_| None)
        .await?;
    let Outcome::StatePut { version, created } = accepted.outcome else {
        return Err(accepted.unexpected());
    };
    let status = if created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let mut response = accepted.json(status, &StatePut { version, created });
    response
        .headers_mut()
        .insert(header::ETAG, precondition::etag(version));
    Ok(response)
}

/// Delete a key, or the state of a replica
///
/// Deletes the state and the timers. Messages from other senders stay in the mailbox; purge it to drop them.
#[utoipa::path(delete, path = "/api/v1/agents/{name}/state", tag = "hub",
    operation_id = "keys.delete",
    params(("name" = Name, Path, description = "name or id"), OfState, Expecting, Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent or key, or the replica has no state"),
        (status = 412, description = "`precondition_failed`: the version does not match"),
    ))]
pub(super) async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let agent: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["key", "replica"])?;
    let owner = owner_in(&params)?;
    let condition = precondition::for_change(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let view = app.view(&params).await?;
    // A retry gets the first response, although the key is gone.
    if origin
        .key
        .as_ref()
        .is_none_or(|key| view.state.answered(key).is_none())
    {
        find(&view.state, resource::named::<Agent>(&view, &agent)?, &owner)?;
    }
    let command = KeyCommand::Delete {
        agent,
        owner,
        condition,
    };
    let accepted = app
        .write(origin, Command::Hub(HubCommand::Keys(command)), |_| None)
        .await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
