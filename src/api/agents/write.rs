//! The `/api/v1/agents` endpoints that change agents. Each accepts `dry_run`.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use bytes::Bytes;

use super::{
    dangers, defaults::with_defaults, images::with_digest, judged::JudgedEdit, read::explanation, spec_body,
};
use crate::{
    App, Routes,
    api_types::{Changed, Created, Danger, DryRun, RollbackRequest, ScaleRequest},
    command::{AgentCommand, AgentEdit, Command, Precondition},
    http::{Code, Problem, params::DEFAULT_LIMIT, precondition, quota::QuotaPermit},
    model::{Agent, AgentId, AgentSpec, Desired, Name},
    openapi::parameters::{Allowing, Expecting, Keyed, Tried},
    plan,
    request::{
        context::RequestContext,
        names::fresh_id,
        quotas,
        read::View,
        resource::{self, Named, Resource},
    },
    task::run_blocking,
};

/// The query parameters of a change that may be dangerous.
const JUDGED: &[&str] = &["dry_run", "allow"];

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: deploy, update, scale, rollback, restart, start, stop, pause, resume, delete)
}

/// Deploy an agent
///
/// Its replicas are placed as soon as containers have capacity for them. The managers write safe defaults, such as `files`, into the spec.
/// The header `Prefer: wait=SECONDS` allows up to 60 seconds, instead of 4, for looking up the tag of its `image`.
#[utoipa::path(post, path = "/api/v1/agents", tag = "agents",
    operation_id = "agents.deploy",
    params(Tried, Keyed),
    request_body = AgentSpec,
    responses(
        (status = 200, body = DryRun),
        (status = 201, body = Created),
        (status = 409, description = "`already_exists`: the name is taken; `busy`: a bundle is not uploaded, or the image or \
            `expose` is not allowed; `quota_exceeded`: there are too many agents"),
        (status = 422, description = "`invalid_spec`: the spec is not valid"),
    ))]
pub(crate) async fn deploy(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut change = Change::admit(app, request).await?;
    precondition::none(change.call.headers())?;
    let (spec, body) = change.spec().await?;
    let spec = with_defaults(&change.app, spec).await?;
    let spec = change.with_digest(spec).await?;
    let (id, name, origin) = (AgentId(fresh_id()), spec.name.clone(), change.call.origin(&body)?);
    let command = Command::Agent(AgentCommand::Deploy { id, spec });
    if let Some(trial) = change.trial {
        return trial.answer(id, command).await;
    }
    let accepted = change.app.write(origin, command, |_| None).await?;
    // A repeat gives the first request's id, not the one just made.
    let id = Agent::made(&accepted.outcome).ok_or_else(|| accepted.unexpected())?;
    let (id, version) = (id.to_string(), accepted.revision);
    Ok(accepted.object(StatusCode::CREATED, &Created { id, name, version }))
}

/// Update an agent's spec
///
/// If the change requires it, replicas are replaced according to the agent's update policy.
/// The header `Prefer: wait=SECONDS` allows up to 60 seconds, instead of 4, for looking up the tag of its `image`.
#[utoipa::path(put, path = "/api/v1/agents/{name}", tag = "agents",
    operation_id = "agents.update",
    params(("name" = Name, Path, description = "name or id"), Tried, Allowing, Expecting, Keyed),
    request_body = AgentSpec,
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`dangerous_change`: the change has a danger that `allow` does not name; \
            `busy`: the agent is being deleted, the spec has a different name, a bundle is not \
            uploaded, the image or `expose` is not allowed, or a new `image_digest` cannot be verified; \
            `quota_exceeded`: a cluster-wide limit would be exceeded"),
        (status = 422, description = "`invalid_spec`: the spec is not valid"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn update(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut change = Change::admit_with(app, request, JUDGED).await?;
    let (spec, body) = change.spec().await?;
    let spec = change.with_digest(spec).await?;
    change.make_judged(&body, AgentEdit::Update(spec)).await
}

/// Scale an agent
///
/// Sets the number of replicas. Replicas that remain are not restarted.
#[utoipa::path(post, path = "/api/v1/agents/{name}/scale", tag = "agents",
    operation_id = "agents.scale",
    params(("name" = Name, Path, description = "name or id"), Tried, Allowing, Expecting, Keyed),
    request_body = ScaleRequest,
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`dangerous_change`: the change has a danger that `allow` does not name; \
            `busy`: the agent is being deleted; `quota_exceeded`: a cluster-wide limit would be \
            exceeded"),
        (status = 422, description = "`invalid_spec`: the spec is not valid"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn scale(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut change = Change::admit_with(app, request, JUDGED).await?;
    let (ScaleRequest { replicas }, body) = change.call.json().await?;
    AgentSpec::check_replicas(replicas)?;
    change.make_judged(&body, AgentEdit::Scale(replicas)).await
}

/// Roll back an agent
///
/// An earlier spec becomes the agent's next generation. The number of replicas does not change, and access does not widen.
#[utoipa::path(post, path = "/api/v1/agents/{name}/rollback", tag = "agents",
    operation_id = "agents.rollback",
    params(("name" = Name, Path, description = "name or id"), Tried, Allowing, Expecting, Keyed),
    request_body = Option<RollbackRequest>,
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`dangerous_change`: the change has a danger that `allow` does not name; \
            `busy`: the agent is being deleted, its history has no such generation, or that \
            generation's data is not kept; `not_finalized`: the cluster's upgrade is not finalized; \
            `quota_exceeded`: a cluster-wide limit would be exceeded"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn rollback(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut change = Change::admit_with(app, request, JUDGED).await?;
    let (
        RollbackRequest {
            generation,
            restore_data,
        },
        body,
    ) = change.call.json_or_default().await?;
    let rollback = if restore_data {
        AgentEdit::RollbackWithData
    } else {
        AgentEdit::Rollback
    };
    change.make_judged(&body, rollback(generation)).await
}

/// Restart an agent
///
/// Replaces all replicas according to the agent's update policy, and starts those that have exited.
#[utoipa::path(post, path = "/api/v1/agents/{name}/restart", tag = "agents",
    operation_id = "agents.restart",
    params(("name" = Name, Path, description = "name or id"), Tried, Expecting, Keyed),
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`busy`: the agent is still stopping, is being deleted, or is covered by an emergency stop"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn restart(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    without_body(app, request, edit(AgentEdit::Restart)).await
}

/// Start an agent
///
/// Starts a stopped agent, or those of its replicas that have exited. For a scheduled job that is not stopped, starts a run.
#[utoipa::path(post, path = "/api/v1/agents/{name}/start", tag = "agents",
    operation_id = "agents.start",
    params(("name" = Name, Path, description = "name or id"), Tried, Expecting, Keyed),
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`busy`: the agent is still stopping, is being deleted, or is covered by an emergency stop"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn start(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    without_body(app, request, desire(Desired::Running)).await
}

/// Stop an agent
///
/// The agent is not deleted and can be started again.
#[utoipa::path(post, path = "/api/v1/agents/{name}/stop", tag = "agents",
    operation_id = "agents.stop",
    params(("name" = Name, Path, description = "name or id"), Tried, Expecting, Keyed),
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`busy`: the agent is being deleted"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn stop(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    without_body(app, request, desire(Desired::Stopped)).await
}

/// Pause an agent
///
/// Stops the agent's processes until it is resumed. Replicas that have finished stay finished.
#[utoipa::path(post, path = "/api/v1/agents/{name}/pause", tag = "agents",
    operation_id = "agents.pause",
    params(("name" = Name, Path, description = "name or id"), Tried, Expecting, Keyed),
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`busy`: the agent is being deleted"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn pause(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    without_body(app, request, desire(Desired::Paused)).await
}

/// Resume a paused agent or its paused rollout
///
/// This also takes the agent out of the emergency stops that cover it.
#[utoipa::path(post, path = "/api/v1/agents/{name}/resume", tag = "agents",
    operation_id = "agents.resume",
    params(("name" = Name, Path, description = "name or id"), Tried, Expecting, Keyed),
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 409, description = "`busy`: the agent is still stopping or is being deleted"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn resume(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    without_body(app, request, edit(AgentEdit::Resume)).await
}

/// Delete an agent
///
/// The agent is stopped first, and removed once it has stopped.
#[utoipa::path(delete, path = "/api/v1/agents/{name}", tag = "agents",
    operation_id = "agents.delete",
    params(("name" = Name, Path, description = "name or id"), Tried, Expecting, Keyed),
    responses(
        (status = 200, body = DryRun),
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    without_body(app, request, desire(Desired::Removed)).await
}

fn edit(change: AgentEdit) -> impl FnOnce(AgentId, Precondition) -> AgentCommand {
    |id, condition| AgentCommand::Change {
        id,
        change,
        condition,
    }
}

fn desire(desired: Desired) -> impl FnOnce(AgentId, Precondition) -> AgentCommand {
    move |id, condition| AgentCommand::SetDesired {
        id,
        desired,
        condition,
    }
}

async fn without_body(
    app: App,
    request: Request,
    command: impl FnOnce(AgentId, Precondition) -> AgentCommand,
) -> Result<Response, Problem> {
    let mut change = Change::admit(app, request).await?;
    let body = change.call.bytes(0).await?;
    change.make(&body, command).await
}

/// A request for a change.
struct Change {
    app: App,
    call: RequestContext,
    /// If it is only to be tried.
    trial: Option<Trial>,
    allowed: Vec<Danger>,
}

impl Change {
    async fn admit(app: App, request: Request) -> Result<Self, Problem> {
        Self::admit_with(app, request, &["dry_run"]).await
    }

    async fn admit_with(app: App, request: Request, known: &[&str]) -> Result<Self, Problem> {
        let call = app.admit_scoped(request, Agent::WRITE).await?;
        let params = call.params(known)?;
        let allowed = dangers::allowed(&params)?;
        let mut trial = None;
        if params.flag("dry_run")? {
            let place = quotas::share(&app.quotas().dry_runs, &call.caller, 1, "concurrent dry runs")?;
            trial = Some(Trial {
                view: app.view(&params).await?,
                warning: None,
                _place: place,
            });
        }
        Ok(Self {
            app,
            call,
            trial,
            allowed,
        })
    }

    async fn spec(&mut self) -> Result<(Arc<AgentSpec>, Bytes), Problem> {
        let body = self.call.json_bytes().await?;
        let spec = spec_body::parse(&body)?;
        Ok((Arc::new(spec), body))
    }

    async fn with_digest(&mut self, spec: Arc<AgentSpec>) -> Result<Arc<AgentSpec>, Problem> {
        let (scope, headers) = (&self.call.caller.scope, self.call.headers());
        let (spec, warning) = with_digest(&self.app, scope, spec, headers, self.trial.is_some()).await?;
        if let Some(trial) = &mut self.trial {
            trial.warning = warning;
        }
        Ok(spec)
    }

    /// Changes the agent that the path names.
    async fn make(
        self,
        body: &[u8],
        command: impl FnOnce(AgentId, Precondition) -> AgentCommand,
    ) -> Result<Response, Problem> {
        let name: Name = self.call.name_in(Agent::AT)?;
        let (condition, origin) = (Agent::condition(self.call.headers())?, self.call.origin(body)?);
        let command = |id| Command::Agent(command(id, condition));
        let Some(trial) = self.trial else {
            return resource::changed::<Agent>(&self.app, origin, &name, StatusCode::ACCEPTED, command).await;
        };
        let id = resource::named::<Agent>(&trial.view, &name)?.id;
        trial.answer(id, command(id)).await
    }

    /// Like [`Self::make`], for an edit that may be dangerous.
    async fn make_judged(self, body: &[u8], change: AgentEdit) -> Result<Response, Problem> {
        let name: Name = self.call.name_in(Agent::AT)?;
        let condition = Agent::condition(self.call.headers())?;
        let origin = self.call.origin(body)?;
        let judged = JudgedEdit {
            app: &self.app,
            name: &name,
            change: &change,
            condition: &condition,
            allowed: &self.allowed,
        };
        match self.trial {
            None => Box::pin(judged.write(origin)).await,
            Some(trial) => {
                let agent = resource::named::<Agent>(&trial.view, &name)?.clone();
                let condition = Box::pin(judged.judge(&trial.view.state, &agent)).await?;
                trial.answer(agent.id, judged.command(agent.id, condition)).await
            }
        }
    }
}

/// A dry run.
struct Trial {
    view: View,
    warning: Option<String>,
    /// Held until the plan is made, also when the caller has gone.
    _place: QuotaPermit,
}

impl Trial {
    async fn answer(self, id: AgentId, command: Command) -> Result<Response, Problem> {
        let planned = run_blocking(move || self.plan(id, &command)).await;
        planned.map_err(|_| Problem::new(Code::Internal, "the dry run failed; nothing was changed"))?
    }

    fn plan(self, id: AgentId, command: &Command) -> Result<Response, Problem> {
        let after = plan::dry_run_in(&self.view.state, &self.view.scope, command, id)?;
        let agent = after.agent(id);
        let live = after.placements_of(id).filter(|one| !one.is_terminal());
        let stopped = live.filter(|one| {
            !after.shall_run(one) || agent.is_some_and(|agent| after.is_superseded(agent, one))
        });
        Ok(self.view.json(&DryRun {
            agent: agent.map(|agent| agent.whole_view(&after)),
            stops: stopped.count(),
            explanation: agent
                .map(|agent| explanation(&after, &self.view.scope, agent, DEFAULT_LIMIT))
                .unwrap_or_default(),
            warning: self.warning.clone(),
        }))
    }
}
