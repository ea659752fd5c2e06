//! The endpoints for migrations: an agent's `migrate`, and `/api/v1/migrations`.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{HeaderMap, StatusCode},
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{Changed, List, MigrateRequest, MigrationView, StartMigrationResponse, mark_admin_advice},
    command::{Command, MigrationCommand, Move, Outcome, Precondition},
    http::{Code, Problem, precondition},
    model::{
        Agent, Container, ContainerId, Migration, MigrationCause, MigrationId, Name, ObjectKind, ReplicaId,
        Revision, Scope, text::without_output,
    },
    openapi::parameters::{Fresh, InNamespace, Keyed, Paged, UnlessKnown},
    plan,
    request::{
        freshness::NAMESPACED_LIST,
        read::View,
        resource::{self, Named, Resource},
    },
    state,
    task::run_blocking,
    views,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: migrate, list, get, cancel)
}

impl Resource for Migration {
    type Id = MigrationId;
    type Key = MigrationId;
    type View = MigrationView;

    const LIST: &'static [&'static str] = NAMESPACED_LIST;
    const SCOPED_READS: bool = true;
    const SCOPED_WRITES: bool = true;

    fn id(number: u64) -> MigrationId {
        MigrationId(number)
    }

    fn made(outcome: &Outcome) -> Option<MigrationId> {
        match outcome {
            Outcome::MigrationBegun(id) => Some(*id),
            _ => None,
        }
    }

    fn all(state: &state::State, after: Option<MigrationId>) -> impl Iterator<Item = &Arc<Self>> {
        state.migrations(after)
    }

    fn all_in<'a>(
        state: &'a state::State,
        scope: &'a Scope,
        after: Option<MigrationId>,
    ) -> impl Iterator<Item = &'a Arc<Self>> {
        state.migrations_in(scope, after)
    }

    fn is_in(&self, _: &state::State, scope: &Scope) -> bool {
        scope.covers(&self.agent)
    }

    fn key(&self) -> MigrationId {
        self.id
    }

    fn view(&self, state: &state::State) -> MigrationView {
        views::migration(self, state)
    }

    fn reduce(view: &mut MigrationView, _: &state::State, _: &Scope) {
        mark_admin_advice(&mut view.reason);
    }

    fn veil(view: &mut MigrationView) {
        view.reason = without_output(&view.reason);
    }
}

impl Named for Migration {
    const KIND: ObjectKind = ObjectKind::Migration;
    const AT: &'static str = "/api/v1/migrations/";

    fn find(state: &state::State, name: &Name) -> Option<MigrationId> {
        Some(state.migration(name.as_str().parse().ok()?)?.id)
    }

    fn of(state: &state::State, id: MigrationId) -> Option<&Arc<Self>> {
        state.migration(id)
    }

    fn version(&self) -> Revision {
        self.version
    }

    fn condition(headers: &HeaderMap) -> Result<Precondition, Problem> {
        precondition::none(headers).map(|()| Precondition::Any)
    }
}

/// Migrate a replica to another container
///
/// Starts the migration and returns without waiting for it to finish.
#[utoipa::path(post, path = "/api/v1/agents/{name}/migrate", tag = "migrations",
    operation_id = "agents.migrate",
    params(("name" = Name, Path, description = "name or id"), Keyed),
    request_body = Option<MigrateRequest>,
    responses(
        (status = 202, body = StartMigrationResponse),
        (status = 404, description = "`not_found`: there is no such agent, replica or container"),
        (status = 409, description = "`busy`: the replica is not running, is already migrating or does not fit the target, or \
            its disruption budget does not allow a move now"),
    ))]
pub(super) async fn migrate(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Agent::WRITE).await?;
    let (name, params): (Name, _) = (call.name_in(Agent::AT)?, call.params(&[])?);
    precondition::none(call.headers())?;
    let (asked, body) = call.json_or_default::<MigrateRequest>().await?;
    let (origin, view) = (call.origin(&body)?, app.view(&params).await?);
    let replica = ReplicaId {
        agent: resource::named::<Agent>(&view, &name)?.id,
        ordinal: asked.replica.unwrap_or(1),
    };
    // The log gives the first answer again, whatever the command.
    let is_repeat = origin
        .key
        .as_ref()
        .is_some_and(|key| view.state.answered(key).is_some());
    let planned = run_blocking(move || match is_repeat {
        true => Ok((ContainerId(0), ContainerId(0))),
        false => way(&view, (&name, replica), asked.to.as_ref()),
    });
    let failed = |_| {
        Problem::new(
            Code::Internal,
            "choosing a target container failed; nothing was changed",
        )
    };
    let (from, to) = planned.await.map_err(failed)??;
    let cause = MigrationCause::Operator;
    let begin = Command::Migration(MigrationCommand::Begin(Move {
        replica,
        from,
        to,
        cause,
    }));
    let accepted = app.write(origin, begin, |_| None).await?;
    let id = Migration::made(&accepted.outcome).ok_or_else(|| accepted.unexpected())?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::ACCEPTED, &StartMigrationResponse { id, revision }))
}

/// From which container a replica is to move, and to which.
fn way(
    view: &View,
    (name, replica): (&Name, ReplicaId),
    to: Option<&Name>,
) -> Result<(ContainerId, ContainerId), Problem> {
    let (state, ordinal) = (&view.state, replica.ordinal);
    let absent = || Problem::new(Code::NotFound, format!("agent `{name}` has no replica {ordinal}"));
    state.replica(replica).ok_or_else(absent)?;
    let stuck = |why: &str| Problem::new(Code::Busy, format!("{name}/{ordinal} cannot move: {why}"));
    let source = state.movable(replica).map_err(stuck)?;
    let to = match to {
        Some(to) => resource::named::<Container>(view, to)?.id,
        None => plan::target(state, source).map_err(|why| stuck(&why))?,
    };
    Ok((source.container, to))
}

/// List migrations
///
/// Includes failovers and rollbacks. Newest first. The last 10,000 are retained.
#[utoipa::path(get, path = "/api/v1/migrations", tag = "migrations",
    operation_id = "migrations.list",
    params(InNamespace, Fresh, Paged),
    responses((status = 200, body = List<MigrationView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::list::<Migration>(&app, request).await
}

/// Get a migration
#[utoipa::path(get, path = "/api/v1/migrations/{name}", tag = "migrations",
    operation_id = "migrations.get",
    params(("name" = Name, Path, description = "the migration's id"), Fresh, UnlessKnown),
    responses(
        (status = 200, body = MigrationView),
        (status = 304, description = "The version matches `If-None-Match`"),
        (status = 404, description = "`not_found`: there is no such migration"),
    ))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::get::<Migration>(&app, request).await
}

/// Cancel a migration
///
/// The replica stays in its container, and is restarted there if it was already stopped.
#[utoipa::path(post, path = "/api/v1/migrations/{name}/cancel", tag = "migrations",
    operation_id = "migrations.cancel",
    params(("name" = Name, Path, description = "the migration's id"), Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such migration"),
        (status = 409, description = "`busy`: the migration is past its cutover"),
    ))]
pub(crate) async fn cancel(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let cancel = |id, _| Command::Migration(MigrationCommand::Cancel(id));
    resource::change::<Migration>(&app, request, StatusCode::OK, cancel).await
}
