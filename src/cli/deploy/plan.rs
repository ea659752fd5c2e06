//! Compares the agents of a deployment with what the cluster runs.

use super::{Deployment, changes::Changes};
use crate::{
    CliError,
    agents::{
        find,
        submit::{Approved, Submission},
    },
    model::AgentSpec,
    project::{directory::Project, drafts::Draft},
};

/// The agents of a deployment that may go ahead.
pub(super) struct Reviewed {
    /// In the order of the drafts.
    pub agents: Vec<Approved>,
    /// Whether any agent gets a new process.
    pub starts_anew: bool,
}

impl Deployment<'_> {
    /// Rejects an inferred command that cannot work, unless the agent already runs it.
    pub(super) async fn check_command(&self, draft: &Draft) -> Result<(), CliError> {
        let Some((why, next)) = draft.commands.as_ref().and_then(|all| all.main.obstacle.clone()) else {
            return Ok(());
        };
        let agent = self.lookup(find(&self.context.client, &draft.spec.name)).await?;
        match agent.flatten().is_some_and(|agent| draft.runs(&agent.spec)) {
            true => Ok(()),
            false => Err(CliError::usage(format!("cannot infer the command: {why}"), next)),
        }
    }

    /// Prints what changes, and fails if that is dangerous.
    /// The first `defined` agents are named by the project, and the others follow from its `Procfile`.
    pub(super) async fn review(&self, drafts: &[&Draft], defined: usize) -> Result<Reviewed, CliError> {
        let client = &self.context.client;
        let permission = self.args.permission()?;
        let mut agents = Vec::new();
        let mut starts_anew = false;
        for (at, draft) in drafts.iter().enumerate() {
            let submission = Submission::of_draft(client, draft).await?;
            if let Some(agent) = submission.agent() {
                check_origin(draft, &agent.spec, at < defined)?;
                let spec = submission.spec();
                starts_anew |= !spec.runs_as(&agent.spec);
                Changes::between(&agent.spec, &spec).report(&spec.name);
            } else {
                self.check_new_name(draft).await?;
                starts_anew = true;
            }
            agents.push(submission.review(client, &permission, &[]).await?);
        }
        Ok(Reviewed { agents, starts_anew })
    }
}

/// What a review says about overrides, for a dry run, which has no review.
pub(super) fn check_overrides(project: &Project, drafts: &[&Draft]) -> Result<(), CliError> {
    for current in &project.existing {
        if let Some(draft) = drafts.iter().find(|draft| draft.spec.name == current.name) {
            draft
                .inputs
                .notice(current)
                .iter()
                .for_each(|line| eprintln!("{line}"));
            draft
                .inputs
                .check(current, &draft.inputs.over(&draft.spec, current)?)?;
        }
    }
    Ok(())
}

/// An agent that does not come from a project is replaced only if the user has named it.
fn check_origin(draft: &Draft, current: &AgentSpec, is_defined: bool) -> Result<(), CliError> {
    let is_from_project = current.bundles.is_some() || current.image_upload.is_some();
    if is_from_project || is_defined && !draft.has_inferred_name() {
        return Ok(());
    }
    let name = &current.name;
    let next = if is_defined {
        format!("pass `--name {name}` to replace it, or choose another name")
    } else {
        "remove it, or choose another name for the project with --name".to_owned()
    };
    Err(CliError::usage(
        format!("agent {name} already exists, and was not deployed from a project"),
        next,
    ))
}
