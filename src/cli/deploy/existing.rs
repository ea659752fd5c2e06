//! Finds the agents that a project has deployed before. Their overrides are needed to assemble the next specs.

use super::Deployment;
use crate::{
    CliError,
    agents::find,
    client::Page,
    model::{Desired, Name},
    output::all_pages,
    project::{
        directory::Project,
        drafts::{Draft, SOURCE_LABEL, specs},
        spec::unset::NAME_OPTION,
    },
};

impl Deployment<'_> {
    pub(super) async fn read_existing(&self, project: &mut Project) -> Result<(), CliError> {
        for name in specs::names(project, self.args.options()) {
            // An invalid name is reported with its place in the file.
            if name.parse::<Name>().is_ok() {
                let agent = self.lookup(find(&self.context.client, &name)).await?;
                project.existing.extend(agent.flatten().map(|agent| agent.spec));
            }
        }
        Ok(())
    }

    /// Fails if a forgotten `--name` would run a second copy of the project, without the first one's flags.
    pub(super) async fn check_new_name(&self, draft: &Draft) -> Result<(), CliError> {
        if !draft.has_inferred_name() {
            return Ok(());
        }
        let client = &self.context.client;
        let page = Page {
            selector: Some(SOURCE_LABEL.to_owned()),
            ..Page::default()
        };
        let all = all_pages(page, async |page: &Page| client.agents(page).await).await?;
        let own = &draft.spec;
        let earlier = all.items.iter().find(|agent| {
            let record = agent.spec.last_deploy.as_deref();
            let replaced = record.and_then(|record| record.options.get(NAME_OPTION));
            agent.desired != Desired::Removed
                && agent.spec.labels.get(SOURCE_LABEL) == own.labels.get(SOURCE_LABEL)
                && replaced.is_some_and(|name| name == own.name.as_str())
        });
        earlier.map_or(Ok(()), |agent| {
            Err(CliError::usage(
                format!("this project was deployed with `--name {}`", agent.name),
                format!(
                    "pass that flag again, or `--name {}` to deploy a second agent",
                    own.name
                ),
            ))
        })
    }
}
