//! The agents and the release command of a deployment.

use super::{Draft, notices, release::Release};
use crate::{
    model::text::escaped,
    project::{
        bundles::pack::Archive,
        directory::Settings,
        infer::commands::{Command, strict},
    },
    terminal::error::CliError,
};

/// Each entry has the archive of its dependencies.
pub(crate) struct Plan {
    /// In the order in which they are deployed.
    pub agents: Vec<(Draft, Option<Archive>)>,
    pub release: Option<(Release, Option<Archive>)>,
    /// The number of agents that the project file defines. The others are further processes of the `Procfile`.
    pub defined: usize,
}

impl Plan {
    /// Adds the further processes of the `Procfile` and the release command. Both have the settings of the first agent.
    pub fn of(mut agents: Vec<(Draft, Option<Archive>)>, settings: &Settings) -> Result<Self, CliError> {
        let (defined, mut others, mut release) = (agents.len(), Vec::new(), None);
        if let Some((first, dependencies)) = agents.first() {
            let commands = first.commands.clone().unwrap_or_default();
            // With `agents`, the project file says what runs.
            for (kind, command) in commands.others.iter().filter(|_| settings.agents.is_none()) {
                let draft = first.companion(kind, command)?;
                notices::about_inference(&draft);
                if !first.spec.kept_files().is_empty() {
                    eprintln!(
                        "warning: agent {} does not see the {} of agent {}; processes that share data need a database server",
                        draft.spec.name,
                        escaped(&first.spec.kept_files().join(", ")),
                        first.spec.name
                    );
                } else if first.spec.keeps_code() {
                    eprintln!(
                        "agent {} keeps its own files, and does not see those of agent {}",
                        draft.spec.name, first.spec.name
                    );
                }
                others.push((draft, dependencies.clone()));
            }
            let command = settings
                .release
                .as_deref()
                .map(|line| Command::of_line(&strict(line)))
                .or(commands.release);
            release = Release::of(first, command)?.map(|release| (release, dependencies.clone()));
        }
        agents.extend(others);
        for bundles in agents
            .iter_mut()
            .filter_map(|(draft, _)| draft.spec.bundles.as_mut())
        {
            bundles.released = release.is_some();
        }
        Ok(Self {
            agents,
            release,
            defined,
        })
    }
}
