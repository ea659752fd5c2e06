//! The `quorate agent logs` command, which prints or follows the output of the replicas of one or more agents.

mod lines;
mod printer;

use std::{pin::pin, time::Duration};

use clap::Args;
use futures::future::try_join_all;

use self::{
    lines::{Gaps, Joiner, Text},
    printer::Printer,
};
use crate::{
    CliError, Context,
    client::{LogFilter, Page},
    model::{Name, OutputSource, Selector},
    output::{ago, all_pages, as_sent, moment},
    terminal::{error::NOT_FOUND, units::lifetime},
};

/// Replicas that are followed at a time.
const FOLLOWED: usize = 32;

/// The arguments of `quorate agent logs`.
#[derive(Debug, Default, Args)]
pub struct LogsArgs {
    /// Agent name or ID
    #[arg(required_unless_present = "selector")]
    pub(crate) name: Option<String>,
    /// Show the output of all agents whose labels match, such as `team=search,!canary`
    #[arg(short = 'l', long, conflicts_with = "name")]
    selector: Option<Selector>,
    /// Stream new output, across restarts and migrations, until the agent stops
    #[arg(short, long)]
    follow: bool,
    /// Show only the output of the replica with this number
    #[arg(long)]
    replica: Option<u32>,
    /// Show only output newer than this duration, such as 10m
    #[arg(long, value_name = "SPAN", value_parser = lifetime)]
    since: Option<u64>,
    /// Show only the last LINES lines of each replica
    #[arg(long, value_name = "LINES")]
    tail: Option<u64>,
    /// Show the output of the replica's previous placement (assignment to a container), from before the last update or migration
    #[arg(short, long)]
    previous: bool,
    /// Prefix each line with the time it was written
    #[arg(short, long)]
    timestamps: bool,
}

pub(super) async fn run(context: &Context, asked: LogsArgs) -> Result<(), CliError> {
    if print(context, &asked).await?.iter().any(|gaps| gaps.is_cut_off) {
        let agent = asked
            .name
            .map_or("a selected agent".into(), |name| format!("agent {name}"));
        return Err(CliError::local(
            format!("cannot read a log of {agent}"),
            "logs are stored in the agent's containers: check them with `quorate container ls`",
        ));
    }
    Ok(())
}

/// Prints a job's output until it has ended. Returns false if some of it was lost.
pub(super) async fn follow_job(context: &Context, name: &str) -> Result<bool, CliError> {
    let asked = LogsArgs {
        name: Some(name.to_owned()),
        follow: true,
        ..LogsArgs::default()
    };
    Ok(print(context, &asked).await?.iter().all(Gaps::is_complete))
}

/// Returns the gaps in each replica's log. A reader that has closed the output, as `head` does, misses nothing.
async fn print(context: &Context, asked: &LogsArgs) -> Result<Vec<Gaps>, CliError> {
    let (printer, printed) = Printer::start()?;
    let mut printed = pin!(printed);
    let gaps = tokio::select! {
        gaps = show_all(context, asked, &printer) => gaps,
        closed = &mut printed => return closed.map(|_| Vec::new()),
    };
    drop(printer);
    if printed.await? { gaps } else { Ok(Vec::new()) }
}

/// A replica whose log is shown.
struct Replica {
    agent: Name,
    ordinal: u32,
}

/// Finds the replicas of the named agent, or of all agents that match the selector.
async fn replicas(context: &Context, asked: &LogsArgs) -> Result<Vec<Replica>, CliError> {
    let mut agents = match &asked.name {
        Some(name) => vec![context.client.agent(name).await?],
        None => {
            let first = Page {
                selector: asked.selector.as_ref().map(ToString::to_string),
                ..Page::default()
            };
            let fetch = async |page: &Page| context.client.agents(page).await;
            let mut agents = all_pages(first, fetch).await?.items;
            agents.retain(|agent| asked.replica.is_none_or(|one| one <= agent.spec.replicas));
            agents
        }
    };
    if agents.is_empty() {
        let having = asked.replica.map(|one| format!(" and has a replica {one}"));
        let what = format!("no agent matches the selector{}", having.unwrap_or_default());
        return Err(CliError::missing(what).listed_by(Some("agent ls")));
    }
    agents.sort_by(|one, other| one.name.cmp(&other.name));
    let mut replicas = Vec::new();
    for agent in agents {
        for ordinal in asked.replica.map_or(1..=agent.spec.replicas, |one| one..=one) {
            let agent = agent.name.clone();
            replicas.push(Replica { agent, ordinal });
        }
    }
    Ok(replicas)
}

async fn show_all(context: &Context, asked: &LogsArgs, printer: &Printer) -> Result<Vec<Gaps>, CliError> {
    let replicas = replicas(context, asked).await?;
    let (count, is_selection) = (replicas.len(), asked.name.is_none());
    if asked.follow && count > FOLLOWED {
        let (subject, next) = match replicas.first().filter(|_| !is_selection) {
            Some(first) => (format!("agent {} has", first.agent), "choose one with"),
            None => ("the selected agents have".into(), "narrow the selector, or use"),
        };
        return Err(CliError::usage(
            format!("{subject} {count} replicas, but at most {FOLLOWED} can be followed at a time"),
            format!("{next} `quorate agent logs --replica`"),
        ));
    }
    let each = replicas.iter().map(async |replica| {
        let prefix = (count > 1 || is_selection).then(|| format!("{}/{} | ", replica.agent, replica.ordinal));
        let prefix = prefix.unwrap_or_default();
        match show(context, asked, printer, replica, &prefix).await {
            // An agent that was just removed, or that has no previous placement, must not hide the others.
            Err(error) if is_selection && error.exit_code() == NOT_FOUND => {
                let note = format!("{prefix}-- there is no such log\n");
                printer.print(OutputSource::Note, note.into_bytes()).await;
                Ok(None)
            }
            shown => shown,
        }
    });
    if asked.follow {
        return Ok(try_join_all(each).await?.into_iter().flatten().collect());
    }
    let mut gaps = Vec::new();
    for one in each {
        gaps.extend(one.await?);
    }
    Ok(gaps)
}

/// Returns `None` if the output was closed.
async fn show(
    context: &Context,
    asked: &LogsArgs,
    printer: &Printer,
    replica: &Replica,
    prefix: &str,
) -> Result<Option<Gaps>, CliError> {
    let filter = LogFilter {
        replica: Some(replica.ordinal),
        follow: asked.follow,
        previous: asked.previous,
        since: asked.since.map(|seconds| ago(Duration::from_secs(seconds))),
        tail: asked.tail,
    };
    let mut logs = context.client.agent_logs(&replica.agent, filter).await?;
    let print = |text: Text| {
        let time = asked.timestamps.then(|| format!("{} ", moment(text.at)));
        let mark = if text.source == OutputSource::Note {
            "-- "
        } else {
            ""
        };
        let head = format!("{prefix}{}{mark}", time.unwrap_or_default());
        printer.print(text.source, [head.into_bytes(), text.bytes].concat())
    };
    let (mut joiner, mut gaps) = (Joiner::default(), Gaps::default());
    let mut is_empty = true;
    while let Some(line) = logs.next().await? {
        is_empty = false;
        gaps.observe(&line);
        if !context.output.is_table() && !context.output.is_names() {
            let mut data = as_sent::json(&line);
            data["agent"] = replica.agent.as_str().into();
            data["replica"] = replica.ordinal.into();
            if !context.output.line(&data)? {
                return Ok(None);
            }
        } else if prefix.is_empty() && !asked.timestamps {
            print(line.into()).await;
        } else {
            for text in joiner.push(line) {
                print(text).await;
            }
        }
    }
    for text in joiner.flush() {
        print(text).await;
    }
    // Users of kubectl expect `--previous` to show the process before a crash, which is in the current log here.
    if asked.previous && is_empty && asked.since.is_none() && asked.tail != Some(0) {
        let note = format!(
            "{prefix}-- replica {} has no output from an earlier placement; omit --previous to see restarts in the current one\n",
            replica.ordinal
        );
        printer.print(OutputSource::Note, note.into_bytes()).await;
    }
    Ok(Some(gaps))
}
