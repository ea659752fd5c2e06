//! `quorate agent logs`.

use std::{
    io::{self, IsTerminal, Write},
    time::Duration,
};

use clap::Args;
use futures::future::try_join_all;

use crate::{
    cli::{
        Context, Failure,
        output::{ago, as_sent, moment, print_on},
        token::lifetime,
    },
    client::{LogFilter, types::LogLine},
    model::{OutputSource, text::escaped_text},
};

/// Replicas that are followed at a time.
const FOLLOWED: usize = 32;

/// Which output.
#[derive(Debug, Default, Args)]
pub struct Asked {
    /// The agent's name or id
    pub(super) name: String,
    /// Go on over restarts and moves, until the agent has ended
    #[arg(short, long)]
    follow: bool,
    /// Only of this replica
    #[arg(long)]
    replica: Option<u32>,
    /// Only what is not older than this, such as 10m
    #[arg(long, value_name = "SPAN", value_parser = lifetime)]
    since: Option<u64>,
    /// Only so many of each replica's last lines
    #[arg(long, value_name = "LINES")]
    tail: Option<u64>,
    /// Of the placement before this one: before an update or a move
    #[arg(short, long)]
    previous: bool,
    /// Show when each line was written
    #[arg(short, long)]
    timestamps: bool,
}

impl Asked {
    /// All that an agent prints until it has ended.
    pub(super) fn all_of(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            follow: true,
            ..Self::default()
        }
    }
}

pub(super) async fn run(context: &Context, asked: Asked) -> Result<(), Failure> {
    let agent = context.client.agent(&asked.name).await?;
    let ordinals = asked.replica.map_or(1..=agent.spec.replicas, |one| one..=one);
    let count = ordinals.clone().count();
    let each = ordinals.map(|ordinal| {
        let prefix = (count > 1).then(|| format!("{}/{ordinal} | ", agent.name));
        show(context, &asked, ordinal, prefix.unwrap_or_default())
    });
    if !asked.follow {
        for one in each {
            one.await?;
        }
        return Ok(());
    }
    if count > FOLLOWED {
        let what = format!(
            "agent {} has {count} replicas, and {FOLLOWED} can be followed at a time",
            agent.name
        );
        return Err(Failure::usage(
            what,
            "choose one with `quorate agent logs --replica`",
        ));
    }
    try_join_all(each).await.map(drop)
}

async fn show(context: &Context, asked: &Asked, ordinal: u32, prefix: String) -> Result<(), Failure> {
    let filter = LogFilter {
        replica: Some(ordinal),
        follow: asked.follow,
        previous: asked.previous,
        since: asked.since.map(|seconds| ago(Duration::from_secs(seconds))),
        tail: asked.tail,
    };
    let mut logs = context.client.agent_logs(&asked.name, filter).await?;
    while let Some(line) = logs.next().await? {
        let read_on = if context.output.is_table() || context.output.is_names() {
            let time = asked.timestamps.then(|| format!("{} ", moment(line.at)));
            print(line, format!("{prefix}{}", time.unwrap_or_default()))?
        } else {
            let mut data = as_sent::json(&line);
            data["replica"] = ordinal.into();
            context.output.line(&data)?
        };
        if !read_on {
            break;
        }
    }
    Ok(())
}

/// Writes a line where the agent wrote it, and notes to standard error; whether anybody still reads.
fn print(mut line: LogLine, mut prefix: String) -> Result<bool, Failure> {
    let source = line.source;
    if source == OutputSource::Note {
        prefix += "-- ";
    }
    line.partial &= prefix.is_empty();
    let mut bytes = [prefix.into_bytes(), line.into_bytes()].concat();
    let to_stdout = source == OutputSource::Stdout;
    if to_stdout && io::stdout().is_terminal() || !to_stdout && io::stderr().is_terminal() {
        bytes = escaped_text(&String::from_utf8_lossy(&bytes))
            .into_owned()
            .into_bytes();
    }
    if to_stdout {
        print_on(&bytes)
    } else {
        Ok(io::stderr().write_all(&bytes).is_ok())
    }
}
