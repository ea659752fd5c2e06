//! Compares the agents of a deployment with what the cluster runs.

use super::{Deployment, changes::Changes, submit::successor};
use crate::{
    CliError,
    agents::{
        data_loss::{Invocation, warn_of_separate_files},
        find,
    },
    project::drafts::Draft,
};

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

    /// Prints what changes, and asks a terminal if that may be a mistake or would delete data. Returns whether any agent gets a
    /// new process.
    /// The first `defined` agents are named by the project, and the others follow from its `Procfile`.
    pub(super) async fn review(&self, drafts: &[&Draft], defined: usize) -> Result<bool, CliError> {
        let (mut starts_anew, mut needs_consent) = (false, false);
        for (at, draft) in drafts.iter().enumerate() {
            let name = &draft.spec.name;
            let Some(agent) = find(&self.context.client, name).await? else {
                warn_of_separate_files(&draft.spec);
                starts_anew = true;
                continue;
            };
            let is_defined = at < defined;
            let is_from_project = agent.spec.bundles.is_some() || agent.spec.image_upload.is_some();
            if !is_from_project && (draft.has_inferred_name() || !is_defined) {
                return Err(CliError::usage(
                    format!("agent {name} already exists, and was not deployed from a project"),
                    match is_defined {
                        true => format!("pass `--name {name}` to replace it, or choose another name"),
                        false => "remove it, or choose another name for the project with --name".to_owned(),
                    },
                ));
            }
            let spec = successor(draft, &agent);
            starts_anew |= !spec.runs_as(&agent.spec);
            needs_consent |= Changes::between(&agent.spec, &spec).report(name);
            let invocation = Invocation {
                yes: self.args.confirm.yes,
                ..Invocation::default()
            };
            self.args
                .discard
                .check(&self.context.client, &agent.spec, Some(&spec), invocation)
                .await?;
        }
        if needs_consent {
            self.args.confirm.warn("nothing has been changed yet").await?;
        }
        Ok(starts_anew)
    }
}
