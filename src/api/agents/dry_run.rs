//! `POST /api/v1/dry-run`, which tries several changes together. `plan::BatchTrial` does the work.

use axum::{
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;
use serde::{Deserialize, de::IgnoredAny};

use crate::{
    App, Routes,
    api_types::{BatchDryRun, BatchDryRunRequest, MAX_BATCH_CHANGES, PlannedValue, ValueKind},
    http::{Code, Problem, body, precondition},
    model::{AgentSpec, MAX_CONFIG_BYTES, MAX_CONTENT_TYPE_BYTES, MAX_SECRET_BYTES, Sealed, name_prefix},
    plan::{BatchChange, BatchRejection, BatchTrial},
    request::{quotas, read::View},
    security::Action,
    task::run_blocking,
};

/// The body holds many specs, so `api.max_body` does not apply to it.
const MAX_BODY_BYTES: usize = 8 << 20;

/// The largest size of a config's value and content type.
const MAX_PLANNED_CONFIG_BYTES: usize = MAX_CONFIG_BYTES + MAX_CONTENT_TYPE_BYTES;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: dry_run)
}

/// Try several changes together
///
/// Checks whether configs, secrets and agents' specs would all be accepted, and returns an order in which they are. Nothing is
/// changed or reserved. A bundle that is not uploaded yet counts as empty, and the tags of images are not looked up.
///
/// If a change would be rejected, the response is that rejection, with the `kind` and the `name` of the object. If an agent violates
/// a quota of its namespace, `quota` names it, and `unstated` is true if the spec does not state that resource.
#[utoipa::path(post, path = "/api/v1/dry-run", tag = "agents",
    operation_id = "agents.dry_run",
    request_body = BatchDryRunRequest,
    responses(
        (status = 200, body = BatchDryRun),
        (status = 409, description = "`quota_exceeded`: the changes do not fit a quota or a limit of the cluster in any order that \
            was tried; `busy`: an agent is being deleted, or a spec is not allowed"),
        (status = 413, description = "`too_large`: the body exceeds 8 MiB, a list has more than 4,096 entries, or a value is larger \
            than a config or a secret can be"),
        (status = 422, description = "`invalid_spec`: a spec is not valid"),
    ))]
pub(crate) async fn dry_run(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    // A viewer must not call it: whether a spec counts as a change reveals the values of the agent's variables.
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let params = call.params(&[])?;
    precondition::none(call.headers())?;
    body::expect_json(call.headers())?;
    let body = call.large_bytes(MAX_BODY_BYTES).await?;
    let permit = quotas::share(&app.quotas().dry_runs, &call.caller, 1, "concurrent dry runs")?;
    let view = app.view(&params).await?;
    let tried = run_blocking(move || {
        // The work continues if the caller disconnects, so it holds the permit.
        let _permit = permit;
        check_lengths(&body)?;
        try_all(&view, body::parse(&body)?)
    });
    tried
        .await
        .map_err(|_| Problem::new(Code::Internal, "the dry run failed; nothing was changed"))?
}

/// Counts the entries before they are parsed, because a parsed spec takes many times the memory of its shortest JSON.
fn check_lengths(body: &[u8]) -> Result<(), Problem> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Lengths {
        values: Vec<IgnoredAny>,
        agents: Vec<IgnoredAny>,
    }
    let asked: Lengths = body::parse(body)?;
    if asked.values.len().max(asked.agents.len()) > MAX_BATCH_CHANGES {
        let detail = format!(
            "a dry run takes at most {MAX_BATCH_CHANGES} agents and as many values: split the changes"
        );
        return Err(Problem::new(Code::TooLarge, detail));
    }
    Ok(())
}

fn try_all(view: &View, asked: BatchDryRunRequest) -> Result<Response, Problem> {
    let zeros = Bytes::from(vec![0; MAX_PLANNED_CONFIG_BYTES]);
    let values = asked.values.into_iter().map(|value| value_change(value, &zeros));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    let agents = asked.agents.into_iter().map(agent_change);
    let agents = agents.collect::<Result<Vec<_>, _>>()?;
    let mut trial = BatchTrial::new(&view.state, &view.scope);
    if let Some(job) = asked.release_job {
        // It is gone before the other changes, so it gets a copy of its own.
        let alone = trial.clone().apply_all(&[agent_change(job)?]);
        alone.map_err(|rejected| problem(*rejected))?;
    }
    Ok(view.json(&BatchDryRun {
        values: trial.apply_all(&values).map_err(|rejected| problem(*rejected))?,
        agents: trial.apply_all(&agents).map_err(|rejected| problem(*rejected))?,
    }))
}

/// All values share the memory of `zeros`.
fn value_change(
    PlannedValue { kind, name, bytes }: PlannedValue,
    zeros: &Bytes,
) -> Result<BatchChange, Problem> {
    let (noun, limit) = match kind {
        ValueKind::Config if bytes <= MAX_PLANNED_CONFIG_BYTES => {
            return Ok(BatchChange::Config(name, zeros.slice(..bytes)));
        }
        ValueKind::Secret if bytes <= MAX_SECRET_BYTES => {
            return Ok(BatchChange::Secret(
                name,
                zeros.slice(..bytes + Sealed::TAG_BYTES),
            ));
        }
        ValueKind::Config => ("config", MAX_CONFIG_BYTES),
        ValueKind::Secret => ("secret", MAX_SECRET_BYTES),
    };
    let problem = Problem::new(
        Code::TooLarge,
        format!("{noun} `{name}` is larger than {limit} bytes"),
    );
    Err(problem.with("kind", noun).with("name", name.as_str()))
}

fn agent_change(spec: AgentSpec) -> Result<BatchChange, Problem> {
    spec.check().map_err(|why| {
        let problem = Problem::new(Code::InvalidSpec, format!("agent `{}`: {why}", spec.name));
        problem.with("kind", "agent").with("name", spec.name.as_str())
    })?;
    Ok(BatchChange::Agent(Box::new(spec)))
}

fn problem(rejected: BatchRejection) -> Problem {
    let BatchRejection {
        kind,
        name,
        rejection,
        quota,
        is_unstated,
    } = rejected;
    let detail = format!("{kind} `{name}`: {rejection}");
    let mut problem = Problem::from(rejection).detail(detail);
    if let Some(quota) = quota {
        problem = problem.with("quota", quota);
        if is_unstated {
            // The rejection names flags of the command line, but only the client knows where its spec comes from.
            let namespace = name_prefix(&name);
            let detail = format!(
                "namespace `{namespace}` has the quota `{quota}`, but agent `{name}` does not state that resource"
            );
            problem = problem.detail(detail).with("unstated", true);
        }
    }
    problem.with("kind", kind.to_string()).with("name", name.as_str())
}
