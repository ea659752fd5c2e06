//! `quorate cluster activity` and `quorate hub traffic`: the recent requests and messages of the cluster.

use std::time::Duration;

use clap::Args;

use super::topology::{trip, warn_unanswered};
use crate::{
    CliError, Context,
    client::{
        TrafficFilter,
        types::{ActivityPoint, TrafficEnd, TrafficPair},
    },
    model::RoundTrip,
    output::{Row, ago, bytes, moment, word},
    terminal::units::lifetime,
};

/// The arguments of `quorate cluster activity`.
#[derive(Debug, Args)]
pub struct ActivityArgs {
    /// How far to look back; managers retain 15 minutes
    #[arg(long, value_name = "TIME", value_parser = lifetime, default_value = "1m")]
    since: u64,
}

/// The arguments of `quorate hub traffic`.
#[derive(Debug, Args)]
pub struct TrafficArgs {
    /// Show only the messages from or to the agent, token, inbox or topic with this name
    pub(crate) name: Option<String>,
    /// Show only senders and destinations whose name contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Number of minutes to include, from 1 to 15 [default: 5]
    #[arg(long, value_name = "COUNT")]
    minutes: Option<u32>,
    /// Maximum number of rows [default: 100]
    #[arg(long, value_name = "COUNT")]
    limit: Option<u32>,
}

impl Row for ActivityPoint {
    fn head(_: bool) -> Vec<&'static str> {
        vec![
            "TIME",
            "REQUESTS",
            "ERRORS",
            "P50",
            "P99",
            "SENT",
            "ACKNOWLEDGED",
            "DEAD",
        ]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let latency = |micros: Option<u64>| trip(micros.map(Duration::from_micros).map(RoundTrip::from));
        vec![
            moment(self.at),
            self.requests.to_string(),
            self.server_errors.to_string(),
            latency(self.p50_micros),
            latency(self.p99_micros),
            self.messages.sent.to_string(),
            self.messages.acknowledged.to_string(),
            self.messages.dead.to_string(),
        ]
    }
}

impl Row for TrafficPair {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["FROM", "TO", "MESSAGES", "SIZE", "PER SECOND"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let end = |TrafficEnd { kind, name }: &TrafficEnd| match name {
            Some(name) => format!("{}:{name}", word(kind)),
            None => word(kind),
        };
        vec![
            end(&self.from),
            end(&self.to),
            self.messages.to_string(),
            bytes(self.bytes),
            format!("{:.2}", self.per_second),
        ]
    }
}

pub(super) async fn activity(context: &Context, args: ActivityArgs) -> Result<(), CliError> {
    let since = ago(Duration::from_secs(args.since));
    let activity = context.client.cluster_activity(Some(since)).await?;
    context.output.rows(&activity.points, &activity)?;
    warn_unanswered(&activity.unanswered, "requests");
    Ok(())
}

pub(crate) async fn traffic(context: &Context, args: TrafficArgs) -> Result<(), CliError> {
    let filter = TrafficFilter {
        minutes: args.minutes,
        name: args.name,
        search: args.search,
        limit: args.limit,
    };
    let traffic = context.client.hub_traffic(&filter).await?;
    context.output.rows(&traffic.items, &traffic)?;
    warn_unanswered(&traffic.unanswered, "messages");
    let (other, untracked) = (traffic.other.messages, traffic.untracked.messages);
    if other > 0 {
        eprintln!("messages of pairs that are not listed: {other}; raise --limit, or filter by name");
    }
    if untracked > 0 {
        eprintln!("messages that were not tracked by sender and destination: {untracked}");
    }
    Ok(())
}
