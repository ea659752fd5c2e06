//! `quorate cluster finalize`: raises the cluster version, and lists the agents that lack the defaults of new ones.

use crate::{
    CliError, Context,
    args::confirm::ConfirmArgs,
    client::{
        Page,
        types::{AgentView, Finalized},
    },
    model::{Desired, error_chain},
    output::all_pages,
};

pub(super) async fn run(context: &Context, confirm: ConfirmArgs) -> Result<(), CliError> {
    let Context { client, output } = context;
    confirm
        .warn(
            "The cluster will move to the newest version that all managers support. \
             Older versions cannot rejoin afterwards.",
        )
        .await?;
    let finalized = client.finalize().await?;
    output.print_result(&describe(&finalized), &finalized)?;
    match all_pages(Page::default(), async |page: &Page| client.agents(page).await).await {
        Ok(agents) => print_missing_defaults(&agents.items),
        // The cluster is finalized, so the command has succeeded.
        Err(error) => eprintln!(
            "warning: cannot list the agents that lack the current defaults: {}; run this command again",
            error_chain(&error)
        ),
    }
    Ok(())
}

fn describe(finalized: &Finalized) -> String {
    let Finalized { version, before, .. } = finalized;
    if version == before {
        format!("the cluster is already at version {version}, the newest that all managers support")
    } else {
        format!("the cluster is finalized: upgraded from version {before} to version {version}")
    }
}

fn print_missing_defaults(agents: &[AgentView]) {
    let commands = Vec::from_iter(agents.iter().filter_map(update_command));
    if !commands.is_empty() {
        eprintln!(
            "These agents lack safe defaults that new agents get. Each command turns them on, and may restart its agent:\n  {}",
            commands.join("\n  ")
        );
    }
}

fn update_command(agent: &AgentView) -> Option<String> {
    let spec = &agent.spec;
    // An update would run a job without a schedule again.
    if agent.desired == Desired::Removed || spec.is_job() && spec.schedule.is_none() {
        return None;
    }
    let flags = spec.missing_defaults();
    (!flags.is_empty()).then(|| format!("quorate agent update {} {}", spec.name, flags.join(" ")))
}
