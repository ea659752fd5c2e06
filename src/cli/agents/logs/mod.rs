//! The `quorate agent logs` command, which prints or follows the output of an agent's replicas.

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
    cli::{
        CliError, Context,
        access::token::lifetime,
        output::{ago, as_sent, moment},
    },
    client::LogFilter,
    model::OutputSource,
};

/// Replicas that are followed at a time.
const FOLLOWED: usize = 32;

/// The arguments of `quorate agent logs`.
#[derive(Debug, Default, Args)]
pub struct LogsArgs {
    /// Agent name or ID
    pub(super) name: String,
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
        return Err(CliError::local(
            format!("cannot read a log of agent {}", asked.name),
            "logs are stored in the agent's containers: check them with `quorate container ls`",
        ));
    }
    Ok(())
}

/// Prints a job's output until it has ended. Returns false if some of it was lost.
pub(super) async fn follow_job(context: &Context, name: &str) -> Result<bool, CliError> {
    let asked = LogsArgs {
        name: name.to_owned(),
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

async fn show_all(context: &Context, asked: &LogsArgs, printer: &Printer) -> Result<Vec<Gaps>, CliError> {
    let agent = context.client.agent(&asked.name).await?;
    let ordinals = asked.replica.map_or(1..=agent.spec.replicas, |one| one..=one);
    let count = ordinals.clone().count();
    let each = ordinals.map(|ordinal| {
        let prefix = (count > 1).then(|| format!("{}/{ordinal} | ", agent.name));
        show(context, asked, printer, ordinal, prefix.unwrap_or_default())
    });
    if !asked.follow {
        let mut gaps = Vec::new();
        for one in each {
            gaps.extend(one.await?);
        }
        return Ok(gaps);
    }
    if count > FOLLOWED {
        let what = format!(
            "agent {} has {count} replicas, but at most {FOLLOWED} can be followed at a time",
            agent.name
        );
        return Err(CliError::usage(
            what,
            "choose one with `quorate agent logs --replica`",
        ));
    }
    Ok(try_join_all(each).await?.into_iter().flatten().collect())
}

/// Returns `None` if the output was closed.
async fn show(
    context: &Context,
    asked: &LogsArgs,
    printer: &Printer,
    ordinal: u32,
    prefix: String,
) -> Result<Option<Gaps>, CliError> {
    let filter = LogFilter {
        replica: Some(ordinal),
        follow: asked.follow,
        previous: asked.previous,
        since: asked.since.map(|seconds| ago(Duration::from_secs(seconds))),
        tail: asked.tail,
    };
    let mut logs = context.client.agent_logs(&asked.name, filter).await?;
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
    while let Some(line) = logs.next().await? {
        gaps.observe(&line);
        if !context.output.is_table() && !context.output.is_names() {
            let mut data = as_sent::json(&line);
            data["replica"] = ordinal.into();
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
    Ok(Some(gaps))
}
