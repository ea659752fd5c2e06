//! The `/api/v1/hub/dead-letters` endpoints: list, get, resend and purge.
//!
//! Dead letters contain payloads, so even reading them requires the operator role.
//!
//! "All" means the dead letters that exist when the request starts. They are processed with one command per 1,000, and a
//! message that becomes a dead letter again in the meantime does not prolong the request.

use std::collections::BTreeMap;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use super::stats::OF_OWNER;
use crate::{
    App, Routes,
    access::auth::clock,
    api_types::{DeadLetterView, DeadLettersChanged, DeadLettersRequest, List},
    command::{Command, HubCommand, Outcome, Principal},
    http::{
        Code, Problem,
        params::{Paging, write_continue},
    },
    model::{
        Name, Scope,
        hub::{DeadLetter, DeadReason, Delivery, HubErrorKind, MAX_BATCH},
    },
    openapi::parameters::{Fresh, InNamespace, Keyed, OfOwner, Paged},
    request::{
        context::{self, Origin},
        freshness::READ,
        read::SCAN_AT_MOST,
        write::Accepted,
    },
    security::Action,
    state,
    task::run_blocking,
};

const AT: &str = "/api/v1/hub/dead-letters/";

/// A page ends once its messages have so many bytes.
const PAGE_BYTES: usize = 4 << 20;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, resend, purge)
}

fn is_of(name: Option<&Name>, dead: &DeadLetter) -> bool {
    name.is_none() || dead.address.name() == name
}

/// List dead letters
///
/// Oldest first. Payloads over 64 KiB are omitted.
#[utoipa::path(get, path = "/api/v1/hub/dead-letters", tag = "hub",
    operation_id = "dead_letters.list", security(("token" = ["operator"])),
    params(OfOwner, InNamespace, Fresh, Paged),
    responses((status = 200, body = List<DeadLetterView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let params = app.admit_scoped(request, Action::Write).await?.params(OF_OWNER)?;
    let (paging, name) = (Paging::of(&params)?, params.parse::<Name>("name", "a name")?);
    let after = paging.after::<u64>()?;
    let view = app.view(&params).await?;
    let (mut items, mut bytes, mut last, now) = (Vec::new(), 0, None, clock());
    let mut all = view.state.dead_letters_in(&view.scope, after);
    for dead in all.by_ref().take(SCAN_AT_MOST) {
        last = Some(dead.number);
        if is_of(name.as_ref(), dead) {
            items.push(DeadLetterView::new(dead, now));
            bytes += dead.message.post.bytes();
        }
        if items.len() == paging.limit || bytes >= PAGE_BYTES {
            break;
        }
    }
    let next = all.next().and(last).map(|last| write_continue(&last.to_string()));
    let revision = view.state.revision();
    Ok(view.json(&List {
        items,
        next,
        revision,
    }))
}

/// Get a dead letter
///
/// Includes the full payload, unless the payload is lost.
#[utoipa::path(get, path = "/api/v1/hub/dead-letters/{number}", tag = "hub",
    operation_id = "dead_letters.get", security(("token" = ["operator"])),
    params(("number" = u64, Path, description = "the dead letter's own number"), Fresh),
    responses(
        (status = 200, body = DeadLetterView),
        (status = 404, description = "`not_found`: there is no such dead letter"),
    ))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let not_a_number = |_| {
        Problem::new(
            Code::InvalidName,
            "a dead letter is identified by its number, such as 17",
        )
    };
    let number: u64 = call.name_in(AT).map_err(not_a_number)?;
    let view = app.view(&call.params(READ)?).await?;
    let absent = || Problem::new(Code::NotFound, format!("there is no dead letter {number}"));
    let found = view.state.dead_letter(number);
    let found = found.filter(|dead| view.scope.covers_address(&dead.address));
    let mut dead = DeadLetter::clone(found.ok_or_else(absent)?);
    let mut whole = Delivery::first(dead.message);
    let payload_lost = match app.hub().load_payload(&mut whole).await {
        Ok(()) => false,
        Err(why) if why.kind == HubErrorKind::NotFound || dead.reason == DeadReason::PayloadLost => true,
        Err(why) => return Err(why.into()),
    };
    dead.message = whole.message;
    Ok(view.json(&DeadLetterView {
        payload_lost: payload_lost || dead.reason == DeadReason::MailboxFull,
        ..DeadLetterView::new(&dead, clock())
    }))
}

/// Resend dead letters
///
/// Returns the messages to their mailboxes. With `all`, a dead letter is skipped if its receiver is deleted or stopped, or if
/// its payload is lost.
#[utoipa::path(post, path = "/api/v1/hub/dead-letters/resend", tag = "hub",
    operation_id = "dead_letters.resend",
    params(Keyed),
    request_body = DeadLettersRequest,
    responses(
        (status = 200, body = DeadLettersChanged),
        (status = 409, description = "`busy`: a dead letter's receiver is deleted or stopped, or its payload is lost; nothing \
            was resent"),
    ))]
pub(super) async fn resend(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    change(&app, request, HubCommand::Resend, deliverable).await
}

/// Delete dead letters permanently
#[utoipa::path(post, path = "/api/v1/hub/dead-letters/purge", tag = "hub",
    operation_id = "dead_letters.purge",
    params(Keyed),
    request_body = DeadLettersRequest,
    responses((status = 200, body = DeadLettersChanged)))]
pub(super) async fn purge(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    change(&app, request, HubCommand::Purge, every_one).await
}

fn every_one(state: &state::State, scope: &Scope, name: Option<&Name>) -> Vec<u64> {
    let all = state
        .dead_letters_in(scope, None)
        .filter(|dead| is_of(name, dead));
    all.map(|dead| dead.number).collect()
}

/// Those that have a receiver and a payload. Where none has, it is the first of the others: its refusal says why.
fn deliverable(state: &state::State, scope: &Scope, name: Option<&Name>) -> Vec<u64> {
    let all = || {
        state
            .dead_letters_in(scope, None)
            .filter(|dead| is_of(name, dead))
    };
    let mut listens = BTreeMap::new();
    let found = all().filter(|&dead| {
        !matches!(dead.reason, DeadReason::PayloadLost | DeadReason::MailboxFull)
            && *listens
                .entry(&dead.address)
                .or_insert_with(|| state.recipients(&dead.address).is_ok())
    });
    let mut numbers: Vec<_> = found.map(|dead| dead.number).collect();
    if numbers.is_empty() {
        numbers.extend(all().next().map(|dead| dead.number));
    }
    numbers
}

fn count_of(accepted: &Accepted) -> Result<u64, Problem> {
    match accepted.outcome {
        Outcome::DeadLetters(count) => Ok(count.into()),
        _ => Err(accepted.unexpected()),
    }
}

/// Proposes a resend or a purge. A letter whose payload was lost is resent only if a manager has the file again.
async fn write(app: &App, origin: Origin, command: HubCommand) -> Result<Accepted, Problem> {
    if let HubCommand::Resend(numbers) = &command {
        let scope = origin.by.scope().cloned().unwrap_or_default();
        let state = app.consensus().read().await?;
        for &number in numbers {
            if let Some(dead) = state.dead_letter(number)
                && scope.covers_address(&dead.address)
                && dead.reason == DeadReason::PayloadLost
                && let Err(why) = app
                    .hub()
                    .load_payload(&mut Delivery::first(dead.message.clone()))
                    .await
            {
                let detail = format!(
                    "dead letter {number} cannot be resent: {why}; remove it with `quorate hub dead-letters purge {number}`"
                );
                return Err(Problem::new(Code::Busy, detail));
            }
        }
    }
    app.write(origin, Command::Hub(command), |_| None).await
}

async fn change(
    app: &App,
    request: Request,
    command: fn(Vec<u64>) -> HubCommand,
    choose: fn(&state::State, &Scope, Option<&Name>) -> Vec<u64>,
) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    call.params(&[])?;
    let (DeadLettersRequest { numbers, all, name }, body) = call.json().await?;
    let origin = call.origin(&body)?;
    if numbers.len() > MAX_BATCH || all && !numbers.is_empty() || !all && name.is_some() {
        let detail = "specify up to 1000 `numbers`, or `\"all\": true` with an optional `name`";
        return Err(Problem::new(Code::InvalidField, detail));
    }
    if !all {
        let accepted = write(app, origin, command(numbers)).await?;
        let count = count_of(&accepted)?;
        return Ok(accepted.json(StatusCode::OK, &DeadLettersChanged { count }));
    }
    let mut state = app.consensus().read().await?;
    // "All" includes every message of a mailbox that was deleted before this call.
    while state.has_pending_dead_letters(name.as_ref()) {
        let tick = Command::Hub(HubCommand::Tick);
        app.consensus().propose(Principal::Manager, None, tick).await?;
        state = app.consensus().read().await?;
    }
    let (mut revision, mut count) = (state.revision(), 0);
    let scope = call.caller.scope.clone();
    // There may be a million.
    let numbers = run_blocking(move || choose(&state, &scope, name.as_ref())).await;
    let numbers =
        numbers.map_err(|_| Problem::new(Code::Stopping, "this manager is stopping: use another manager"))?;
    for some in numbers.chunks(MAX_BATCH) {
        // A key stands for one command. A repeat of this call finds only what is left.
        let origin = Origin {
            by: origin.by.clone(),
            key: None,
        };
        let written = write(app, origin, command(some.to_vec())).await;
        let accepted = written.map_err(|problem| broken_off(problem, count))?;
        (revision, count) = (accepted.revision, count + count_of(&accepted)?);
    }
    Ok(context::json(
        StatusCode::OK,
        revision,
        &DeadLettersChanged { count },
    ))
}

/// Any other problem would say that nothing was changed.
fn broken_off(problem: Problem, done: u64) -> Problem {
    if done == 0 {
        return problem;
    }
    let told = problem.json();
    let why = told["detail"].as_str().unwrap_or_default();
    let detail = format!(
        "{done} dead letters were processed before the next batch failed: {why}; repeat the request for the rest"
    );
    Problem::new(Code::OutcomeUnknown, detail)
}
