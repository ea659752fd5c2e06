//! The gateway's problems: ports that a manager cannot bind, and certificates that cannot be ordered.

use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::certificates;
use crate::{
    App,
    api_types::{Check, GatewayProblem},
    model::{CertificateState, ManagerId},
    peers::{PeerRequest, QuestionId},
    state::State,
};

const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// The most certificates that get a line of their own.
const MAX_LISTED: usize = 20;

/// Requests the problems of a manager's gateway.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ProblemsRequest;

impl PeerRequest for ProblemsRequest {
    const ID: QuestionId = QuestionId(66);
    type Answer = Vec<String>;
}

/// The problems of those of these managers that respond.
pub(super) async fn problems(app: &App, managers: Vec<ManagerId>) -> Vec<GatewayProblem> {
    let asked = managers.into_iter().map(|manager| async move {
        let problems = match manager == app.consensus().id() {
            true => app.gateway().listening.load().problems.clone(),
            false => {
                let asked = app.peers().ask_aside(manager, &ProblemsRequest, PEER_TIMEOUT);
                asked.await.unwrap_or_default()
            }
        };
        let describe = |problem| GatewayProblem {
            manager,
            problem: format!("the gateway of manager {manager} {problem}"),
        };
        problems.into_iter().map(describe).collect::<Vec<_>>()
    });
    join_all(asked).await.concat()
}

/// The lines of `cluster health`. A failed renewal is only a warning while the old certificate is valid.
pub(crate) async fn gateway_checks(app: &App, state: &State, managers: Vec<ManagerId>) -> Vec<Check> {
    let check = |name: &str, healthy, warning, detail| Check {
        name: name.to_owned(),
        healthy,
        detail,
        warning,
    };
    let problems = problems(app, managers).await.into_iter();
    let mut checks: Vec<_> = problems
        .map(|one| check("gateway", false, false, one.problem))
        .collect();
    let mut all = certificates::all(state, app.gateway().listening.load().acme.as_ref());
    all.sort_by_key(|one| one.state != CertificateState::Failed);
    let failing = all.iter().filter_map(|one| {
        let is_served = one.state == CertificateState::RenewalFailed;
        Some(check("https", is_served, is_served, one.problem.clone()?))
    });
    checks.extend(failing.take(MAX_LISTED));
    if !all.is_empty() {
        let is_valid = |state| matches!(state, CertificateState::Valid | CertificateState::RenewalFailed);
        let valid = all.iter().filter(|one| is_valid(one.state)).count();
        let detail = format!("{valid} of {} hosts have a valid certificate", all.len());
        checks.push(check("https", true, false, detail));
    }
    checks
}
