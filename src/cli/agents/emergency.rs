//! `quorate emergency`: pauses many agents at once, and later resumes exactly those agents.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use tokio::time::{Instant, sleep, timeout};

use super::wait::{LAST_LOOK, LOOK};
use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
    },
    client::{
        Client,
        types::{
            EmergencyStopPreview, EmergencyStopRequest, EmergencyStopStatus, EmergencyStopView,
            EmergencyStopped,
        },
    },
    connection::timeouts::patiently,
    model::{Constraints, EmergencyStopId, Name},
    output::{Row, age, aligned, moment, print},
    terminal::{progress::Lines, units::lifetime},
};

/// The subcommands of `quorate emergency`.
#[derive(Debug, Subcommand)]
pub enum EmergencyCommand {
    /// Pause all agents that match a selector, and wait until their processes have stopped
    Stop(StopArgs),
    /// List the active emergency stops, newest first
    #[command(visible_alias = "list")]
    Ls {
        /// Also list the last 100 stops that were resumed
        #[arg(long)]
        resumed: bool,
        #[command(flatten)]
        listing: Listing,
    },
    /// Show an emergency stop, its agents and its progress
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get {
        /// Id of the emergency stop
        id: EmergencyStopId,
    },
    /// Resume the agents that an emergency stop paused
    Resume {
        /// Id of the emergency stop
        id: EmergencyStopId,
    },
}

/// The arguments of `quorate emergency stop`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("agents").required(true).args(["selector", "all"])))]
pub struct StopArgs {
    /// Stop the agents with these labels, such as `team=billing`
    #[arg(short = 'l', long)]
    selector: Option<Constraints>,
    /// Stop all agents
    #[arg(long)]
    all: bool,
    /// Reason for the stop, shown in events and for each paused agent (at most 200 characters)
    #[arg(long, required_unless_present = "dry_run", allow_hyphen_values = true)]
    reason: Option<String>,
    /// Count and name the matching agents without stopping them
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for the processes to stop
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_value = "15m", default_missing_value = "15m")]
    wait: u64,
    /// Return as soon as the cluster has accepted the stop
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

impl Row for EmergencyStopView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["ID", "STATE", "SELECTOR", "AGENTS", "BY", "AGE", "REASON"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let state = self.resumed_at.map_or("active", |_| "resumed");
        vec![
            self.id.to_string(),
            state.into(),
            selector_of(self),
            self.agents.to_string(),
            self.by.to_string(),
            age(self.at),
            self.reason.clone(),
        ]
    }
}

fn selector_of(stop: &EmergencyStopView) -> String {
    match stop.selector.as_str() {
        "" => "(all)".into(),
        selector => selector.into(),
    }
}

pub(crate) async fn run(context: &Context, verb: EmergencyCommand) -> Result<(), CliError> {
    let Context { client, output } = context;
    match verb {
        EmergencyCommand::Stop(args) => stop(context, args).await,
        EmergencyCommand::Ls { resumed, listing } => {
            listing
                .show(output, Labelled::Not, async |page| {
                    client.emergency_stops(resumed, page).await
                })
                .await
        }
        EmergencyCommand::Get { id } => {
            let status = client.emergency_stop(&id.to_string()).await?;
            if output.is_table() {
                print(details(&status).as_bytes())
            } else {
                output.rows(std::slice::from_ref(&status.stop), &status)
            }
        }
        EmergencyCommand::Resume { id } => {
            let result = client.resume_emergency_stop(&id.to_string()).await?;
            let mut sentence = format!(
                "emergency stop {id} has ended: {} agent(s) resumed",
                result.resumed
            );
            if result.still_covered > 0 {
                sentence += &format!("; other stops still cover {}", result.still_covered);
            }
            output.print_result(&sentence, &result)
        }
    }
}

async fn stop(Context { client, output }: &Context, args: StopArgs) -> Result<(), CliError> {
    let request = EmergencyStopRequest {
        selector: args.selector.unwrap_or_default(),
        all: args.all,
        reason: args.reason.unwrap_or_default(),
    };
    if args.dry_run {
        let preview = client.preview_emergency_stop(&request).await?;
        return output.print_result(&describe(&preview), &preview);
    }
    args.confirm
        .ask(async || Ok(describe(&client.preview_emergency_stop(&request).await?)))
        .await?;
    let stopped = client.create_emergency_stop(&request).await?;
    let EmergencyStopped {
        id, matched, paused, ..
    } = stopped;
    // Printed before the wait, so that the id is known even if the wait fails.
    let sentence = format!(
        "emergency stop {id} covers {matched} agent(s) and pauses {paused}; `quorate emergency resume {id}` ends it"
    );
    output.print_result(&sentence, &stopped)?;
    if !args.no_wait {
        until_stopped(client, id, Duration::from_secs(args.wait)).await?;
        eprintln!("all processes have stopped");
    }
    Ok(())
}

fn describe(preview: &EmergencyStopPreview) -> String {
    if preview.matched == 0 {
        return "no agent matches".into();
    }
    format!(
        "the stop would cover {} agent(s), pause {} of them and stop {} replica(s): {}",
        preview.matched,
        preview.running,
        preview.replicas,
        listed(preview.names.iter().map(Name::to_string), preview.matched)
    )
}

/// Joins the first items of a list that has `total` items.
fn listed(first: impl ExactSizeIterator<Item = String>, total: usize) -> String {
    let more = total.saturating_sub(first.len());
    let text = Vec::from_iter(first).join(", ");
    match more {
        0 => text,
        _ => format!("{text} and {more} more"),
    }
}

fn unreachable_of(status: &EmergencyStopStatus) -> String {
    let replicas = status.unreachable_replicas.iter();
    let replicas =
        replicas.map(|one| format!("{}/{} in container {}", one.agent, one.replica, one.container));
    listed(replicas, status.unreachable)
}

fn progress(status: &EmergencyStopStatus) -> String {
    let parts = [
        (status.pending, "agent(s) not paused yet"),
        (status.stopping, "replica(s) still stopping"),
        (status.unreachable, "replica(s) unreachable"),
    ];
    let parts = parts.iter().filter(|(count, _)| *count > 0);
    let parts: Vec<_> = parts.map(|(count, what)| format!("{count} {what}")).collect();
    if parts.is_empty() {
        "all processes have stopped".into()
    } else {
        parts.join(", ")
    }
}

fn details(status: &EmergencyStopStatus) -> String {
    let stop = &status.stop;
    let mut rows = vec![
        ("id", stop.id.to_string()),
        ("selector", selector_of(stop)),
        ("reason", stop.reason.clone()),
        ("requested", format!("{} by {}", moment(stop.at), stop.by)),
    ];
    if let Some((at, by)) = stop.resumed_at.zip(stop.resumed_by.as_ref()) {
        rows.push(("resumed", format!("{} by {by}", moment(at))));
    } else {
        let names = status.names.iter().map(Name::to_string);
        rows.push(("agents", listed(names, stop.agents as usize)));
        rows.push(("progress", progress(status)));
    }
    if status.unreachable > 0 {
        rows.push(("unreachable", unreachable_of(status)));
    }
    aligned(rows.into_iter().map(|(what, value)| vec![what.to_owned(), value]))
}

/// Succeeds only if every process of the covered agents is known to have stopped.
async fn until_stopped(client: &Client, id: EmergencyStopId, limit: Duration) -> Result<(), CliError> {
    let (id, began, mut lines) = (id.to_string(), Instant::now(), Lines::default());
    let follow = format!("the stop stays in effect; `quorate emergency get {id}` shows its progress");
    loop {
        let asked = Instant::now();
        let left = limit.saturating_sub(began.elapsed()).max(LAST_LOOK);
        let Ok(status) = timeout(left, patiently(async || client.emergency_stop(&id).await)).await else {
            let what = "the stop was accepted, but no manager reported its progress in time";
            return Err(CliError::local(what, follow));
        };
        let status = status?;
        if let Some(by) = &status.stop.resumed_by {
            return Err(CliError::local(
                format!("{by} resumed emergency stop {id} before its processes were seen to stop"),
                "run this command again to stop the agents",
            ));
        }
        let is_settled = status.pending + status.stopping == 0;
        if is_settled && status.unreachable == 0 {
            return Ok(());
        }
        lines.show(&id, progress(&status));
        if is_settled || began.elapsed() >= limit {
            return Err(incomplete(&status, follow));
        }
        // A stop of many agents is polled less often.
        sleep(LOOK.max(asked.elapsed().min(LAST_LOOK))).await;
    }
}

fn incomplete(status: &EmergencyStopStatus, follow: String) -> CliError {
    if status.unreachable == 0 {
        return CliError::local(format!("the wait timed out: {}", progress(status)), follow);
    }
    CliError::local(
        format!(
            "these replicas could not be reached, and may still be running: {}",
            unreachable_of(status)
        ),
        format!("stop their containers, or wait until their runners reconnect; {follow}"),
    )
}
