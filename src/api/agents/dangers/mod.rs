//! Decides whether a change of an agent is dangerous. Updates, scaling and rollbacks all pass through [`judge`], whichever client
//! sent them.
//!
//! A dangerous change is refused with `dangerous_change`, unless the request's `allow` parameter names each of its dangers. The
//! permission is not stored, so it holds for one request. Files are judged by each replica's latest save, which the state machine
//! cannot read. That is why this is no rule of apply, and why the caller binds its command to the generation that was judged.

mod access;
mod conflicts;
mod files;
mod project;
mod saves;

use serde_json::json;

pub(crate) use self::files::judge_upload;
use self::saves::Saves;
use crate::{
    App,
    api_types::{Danger, DangerReport},
    command::AgentEdit,
    http::{
        Code, Problem,
        params::{Params, refused},
    },
    model::{Agent, AgentSpec, Desired},
    state::State,
};

/// A change that is being judged.
struct Change<'a> {
    current: &'a AgentSpec,
    next: &'a AgentSpec,
    saves: Saves<'a>,
}

/// The dangers that a request permits.
pub(crate) fn allowed(params: &Params) -> Result<Vec<Danger>, Problem> {
    let words = params.get("allow").into_iter().flat_map(|all| all.split(','));
    words.map(|word| word.parse().map_err(refused)).collect()
}

/// Fails if `edit` has a danger that is not `allowed`.
pub(super) async fn judge(
    app: &App,
    state: &State,
    agent: &Agent,
    edit: &AgentEdit,
    allowed: &[Danger],
) -> Result<(), Problem> {
    let next = state.spec_after(agent, edit);
    // Apply rejects a rollback without a target, and any change of an agent that is being deleted.
    let Some(next) = next.filter(|_| agent.desired != Desired::Removed) else {
        return Ok(());
    };
    // No flag allows this, so the user must not be advised to discard data for it.
    if next.replicas > agent.spec.replicas {
        state.check_replica_count(&next)?;
    }
    let change = Change {
        current: &agent.spec,
        next: &next,
        saves: Saves::new(app, state, agent),
    };
    let mut reports = Vec::new();
    for danger in Danger::ALL {
        let report = match danger {
            _ if allowed.contains(danger) => None,
            Danger::Public => access::widened(&change),
            Danger::DiscardData => files::dropped(&change).await,
            // A rollback is how a user undoes a replacement.
            Danger::Replace => project::replaced(&change).filter(|_| matches!(edit, AgentEdit::Update(_))),
            // A rollback has no flags for a choice, and must not be delayed. The runner keeps the replica's files.
            Danger::Conflict if !matches!(edit, AgentEdit::Update(_)) => None,
            Danger::Conflict => Box::pin(conflicts::overwritten(&change, allowed)).await,
            Danger::SeparateFiles => files::split(&change).await,
        };
        reports.extend(report);
    }
    refuse(&reports)
}

fn refuse(reports: &[DangerReport]) -> Result<(), Problem> {
    if reports.is_empty() {
        return Ok(());
    }
    let details = Vec::from_iter(reports.iter().map(|one| one.detail.as_str())).join("; ");
    let allow = Danger::join(reports.iter().map(|one| one.danger));
    let detail =
        format!("{details}; nothing was changed: to go ahead, repeat the request with `allow={allow}`");
    Err(Problem::new(Code::DangerousChange, detail).with("dangers", json!(reports)))
}
