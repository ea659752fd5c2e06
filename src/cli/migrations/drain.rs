//! `quorate container drain` and `undrain`, and `quorate cluster rebalance`.

use std::collections::BTreeSet;

use clap::{ArgGroup, Args, ValueEnum};
use serde_json::json;
use tokio::time::sleep;

use super::migration::{LOOK, progress};
use crate::{
    CliError, Context,
    args::names::{NamedKind, PrefixPolicy},
    client::{
        Client, Page,
        types::{
            ContainerSelection, DrainManyRequest, DrainRequest, LeftReplica, MigrationView, PlannedMove,
            Selected,
        },
    },
    connection::timeouts::patiently,
    model::{Constraints, DrainState, MigrationCause, MigrationStep, Name, OnDeadline, Revision},
    output::Row,
    terminal::{progress::Lines, units::lifetime},
};

/// The arguments that select the containers of a drain.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("containers").required(true).multiple(true).args(["name", "engine", "selector"])))]
pub struct DrainTargets {
    /// Container name or id
    #[arg(conflicts_with_all = ["engine", "selector"])]
    name: Option<String>,
    /// Select all containers of this Docker Engine
    #[arg(long)]
    engine: Option<Name>,
    /// Select all containers with these labels, such as `zone=a`
    #[arg(short = 'l', long)]
    selector: Option<Constraints>,
}

/// `quorate container drain`.
#[derive(Debug, Args)]
pub struct Drain {
    #[command(flatten)]
    which: DrainTargets,
    #[command(flatten)]
    options: DrainOptions,
}

/// The options that all drain commands share.
#[derive(Debug, Args)]
pub(crate) struct DrainOptions {
    /// Time limit for the drain, such as `10m` [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    deadline: Option<u64>,
    /// Action to take when the deadline passes
    #[arg(long, default_value = "pause", requires = "deadline")]
    on_deadline: Late,
    /// Exit once the drain has started; `quorate container ls` shows its progress
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Late {
    /// Stop moving replicas; the container still accepts no new agents
    Pause,
    /// Stop the remaining replicas, ignoring their disruption budgets
    Force,
    /// Cancel the drain; the container accepts agents again
    Abort,
}

impl DrainOptions {
    pub(crate) fn of(self, which: DrainTargets) -> Drain {
        Drain { which, options: self }
    }
}

impl DrainTargets {
    pub(crate) fn matching(selector: Constraints) -> Self {
        Self {
            name: None,
            engine: None,
            selector: Some(selector),
        }
    }

    fn selection(&self) -> ContainerSelection {
        ContainerSelection {
            engine: self.engine.clone(),
            selector: self.selector.clone().unwrap_or_default(),
        }
    }

    /// The whole name of the one container that is meant, if it is one.
    async fn one(&self, client: &Client) -> Result<Option<String>, CliError> {
        let Some(name) = &self.name else { return Ok(None) };
        NamedKind::Container
            .whole(client, name, PrefixPolicy::Ask)
            .await
            .map(Some)
    }
}

/// The ids of those that a change was about, of which there has to be one.
fn some(Selected { containers, revision }: Selected) -> Result<(Vec<String>, Revision), CliError> {
    let ids: Vec<_> = containers.iter().map(ToString::to_string).collect();
    let none = || CliError::missing("no container matches");
    (!ids.is_empty()).then_some((ids, revision)).ok_or_else(none)
}

fn counted(containers: &[String]) -> String {
    match containers {
        [one] => format!("container {one} is"),
        many => format!("{} containers are", many.len()),
    }
}

pub(crate) async fn drain(
    Context { client, output }: &Context,
    Drain {
        which,
        options: asked,
    }: Drain,
) -> Result<(), CliError> {
    let drain = DrainRequest {
        deadline_seconds: asked
            .deadline
            .map(|seconds| seconds.try_into().unwrap_or(u32::MAX)),
        on_deadline: match asked.on_deadline {
            Late::Pause => OnDeadline::Pause,
            Late::Force => OnDeadline::Force,
            Late::Abort => OnDeadline::Abort,
        },
    };
    let (containers, revision) = match which.one(client).await? {
        Some(name) => (
            vec![name.clone()],
            client.drain_container(&name, drain).await?.revision,
        ),
        None => {
            let containers = which.selection();
            some(
                client
                    .drain_containers(&DrainManyRequest { containers, drain })
                    .await?,
            )?
        }
    };
    if !asked.no_wait {
        until_drained(client, &containers, revision).await?;
    }
    let state = if asked.no_wait { "being drained" } else { "drained" };
    let said = json!({"containers": containers, "revision": revision});
    output.print_result(&format!("{} {state}", counted(&containers)), &said)
}

/// Drains containers in this order, and waits until their replicas run elsewhere.
pub(crate) async fn drain_each(
    client: &Client,
    containers: &[String],
    request: DrainRequest,
) -> Result<(), CliError> {
    let mut began = None;
    for container in containers {
        match client.drain_container(container, request).await {
            Err(error) if error.status() == Some(404) => {}
            drained => began = began.or(Some(drained?.revision)),
        }
    }
    until_drained(client, containers, began.unwrap_or_default()).await
}

async fn until_drained(client: &Client, containers: &[String], began: Revision) -> Result<(), CliError> {
    let (mut lines, mut names) = (Lines::default(), BTreeSet::new());
    // The first pass learns the names of all containers, before their pools remove the empty ones.
    let mut busy = Vec::new();
    for container in containers {
        if !is_drained(client, container, &mut lines, &mut names).await? {
            busy.push(container);
        }
    }
    for container in busy {
        while !is_drained(client, container, &mut lines, &mut names).await? {
            show_migrations(client, (MigrationCause::Drain, began), &mut lines).await?;
            // After a rollback the drain may wait for another container for a long time.
            check_drain_moves(client, &names, began).await?;
            sleep(LOOK).await;
        }
    }
    until_arrived(client, &names, began, &mut lines).await
}

/// Waits for the replicas that have left these containers. A container is empty at the cutover, before they run again.
async fn until_arrived(
    client: &Client,
    from: &BTreeSet<String>,
    began: Revision,
    lines: &mut Lines,
) -> Result<(), CliError> {
    while !check_drain_moves(client, from, began).await? {
        show_migrations(client, (MigrationCause::Drain, began), lines).await?;
        sleep(LOOK).await;
    }
    Ok(())
}

/// Fails if a replica has failed after it left one of these containers. Otherwise returns whether all their moves have ended.
async fn check_drain_moves(
    client: &Client,
    from: &BTreeSet<String>,
    began: Revision,
) -> Result<bool, CliError> {
    let mut moves = migrations_since(client, MigrationCause::Drain, began).await?;
    moves.retain(|one| from.contains(&one.from));
    // One that was undone is tried again.
    match moves.iter().find(|one| one.step == MigrationStep::Failed) {
        Some(failed) => Err(failed_move("the drain stays in effect", failed)),
        None => Ok(moves.iter().all(|one| one.step.is_terminal())),
    }
}

/// The migrations with this cause that have taken a step since a revision.
async fn migrations_since(
    client: &Client,
    cause: MigrationCause,
    after: Revision,
) -> Result<Vec<MigrationView>, CliError> {
    let (mut page, mut found) = (Page::default(), Vec::new());
    loop {
        let list = patiently(async || client.migrations(&page).await).await?;
        let has_more = list.items.last().is_some_and(|oldest| oldest.version > after);
        found.extend(
            list.items
                .into_iter()
                .filter(|one| one.cause == cause && one.version > after),
        );
        page.after = list.next.filter(|_| has_more);
        if page.after.is_none() {
            return Ok(found);
        }
    }
}

fn failed_move(outcome: &str, migration: &MigrationView) -> CliError {
    let MigrationView {
        agent_name,
        replica,
        reason,
        ..
    } = migration;
    CliError::local(
        format!("{outcome}, but {agent_name}/{replica} was {reason}"),
        format!("see `quorate agent get {agent_name}`, and `quorate migration ls` for the other moves"),
    )
}

/// Also adds the container's name to `names`, because migrations do not show its id.
async fn is_drained(
    client: &Client,
    name: &str,
    lines: &mut Lines,
    names: &mut BTreeSet<String>,
) -> Result<bool, CliError> {
    let container = match patiently(async || client.container(name).await).await {
        // A pool deletes its container once that is empty. No container with replicas can be removed.
        Err(error) if error.status() == Some(404) => return Ok(true),
        found => found?,
    };
    let (name, left) = (container.name, container.agents);
    names.insert(name.to_string());
    let Some(drain) = container.drain else {
        let what =
            format!("the drain of container {name} was aborted or cancelled, with {left} replica(s) left");
        return Err(CliError::local(
            what,
            "the container accepts agents again; `quorate migration ls` shows what was tried",
        ));
    };
    let obstacle = drain
        .obstacle
        .as_ref()
        .map(|why| format!("; {why}"))
        .unwrap_or_default();
    match drain.state {
        DrainState::Paused => Err(CliError::local(
            format!("container {name} has {left} replica(s) left at the deadline{obstacle}"),
            format!("drain the container again to continue, or run `quorate container undrain {name}`"),
        )),
        DrainState::Draining => {
            lines.show(&name, format!("has {left} replica(s) left{obstacle}"));
            Ok(false)
        }
        DrainState::Drained => Ok(true),
    }
}

/// Shows the steps of the latest migrations that have this cause, and were taken after a revision.
async fn show_migrations(
    client: &Client,
    (cause, after): (MigrationCause, Revision),
    lines: &mut Lines,
) -> Result<(), CliError> {
    let latest = patiently(async || client.migrations(&Page::default()).await)
        .await?
        .items;
    for one in latest
        .iter()
        .rev()
        .filter(|one| one.cause == cause && one.version > after)
    {
        let about = format!("{} {}/{}", one.id, one.agent_name, one.replica);
        lines.show(&about, progress(one));
    }
    Ok(())
}

pub(crate) async fn undrain(
    Context { client, output }: &Context,
    which: DrainTargets,
) -> Result<(), CliError> {
    let (containers, revision) = match which.one(client).await? {
        Some(name) => (
            vec![name.clone()],
            client.undrain_container(&name).await?.revision,
        ),
        None => some(client.undrain_containers(&which.selection()).await?)?,
    };
    let said = json!({"containers": containers, "revision": revision});
    output.print_result(&format!("{} no longer drained", counted(&containers)), &said)
}

/// `quorate cluster rebalance`.
#[derive(Debug, Args)]
pub struct Rebalance {
    /// Show the planned moves, the replicas that stay and the resulting imbalance score without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Maximum number of replicas to move
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max_moves: u32,
    /// Exit once the rebalance has started; `quorate migration ls` shows its progress
    #[arg(long, conflicts_with = "dry_run")]
    no_wait: bool,
    /// Stop the rebalance in progress; migrations that have already started continue
    #[arg(long, conflicts_with_all = ["dry_run", "max_moves", "no_wait"])]
    stop: bool,
}

impl Row for PlannedMove {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["REPLICA", "FROM", "TO"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            format!("{}/{}", self.agent, self.replica),
            self.from.clone(),
            self.to.clone(),
        ]
    }
}

impl Row for LeftReplica {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["STAYS", "IN", "REASON"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            format!("{}/{}", self.agent, self.replica),
            self.container.clone(),
            self.reason.clone(),
        ]
    }
}

pub(crate) async fn rebalance(
    Context { client, output }: &Context,
    asked: Rebalance,
) -> Result<(), CliError> {
    if asked.stop {
        return output.changed(
            "the rebalance was stopped; no new moves will start",
            &client.rebalance(0).await?,
        );
    }
    let mut plan = client.weigh(asked.max_moves).await?;
    if output.is_table() && !plan.moves.is_empty() {
        output.rows(&plan.moves, &plan)?;
    }
    if output.is_table() && !plan.left.is_empty() {
        output.rows(&plan.left, &plan)?;
    }
    if plan.moves.is_empty() {
        let result = format!("{}; the imbalance score is {:.2}", plan.summary, plan.score);
        return output.print_result(&result, &plan);
    }
    let mut goes = "would go";
    if !asked.dry_run {
        let (began, mut lines) = (
            client.rebalance(asked.max_moves).await?.revision,
            Lines::default(),
        );
        goes = if asked.no_wait { "will go" } else { "went" };
        let mut under_way = !asked.no_wait;
        while under_way {
            sleep(LOOK).await;
            let now = patiently(async || client.weigh(1).await).await?;
            show_migrations(client, (MigrationCause::Rebalance, began), &mut lines).await?;
            (under_way, plan.score_after) = (now.under_way, now.score);
            if !under_way {
                // The leader plans each wave anew, and may need fewer moves.
                let needed = if now.moves.is_empty() { 0 } else { plan.moves.len() };
                check_rebalance(client, began, needed).await?;
            }
        }
    }
    let (before, after) = (plan.score, plan.score_after);
    output.print_result(
        &format!("the imbalance score {goes} from {before:.2} to {after:.2}; lower means a more even load"),
        &plan,
    )
}

/// Fails if a move of a rebalance has failed, or if it has ended with fewer moves than `needed`.
async fn check_rebalance(client: &Client, began: Revision, needed: usize) -> Result<(), CliError> {
    let moves = migrations_since(client, MigrationCause::Rebalance, began).await?;
    if let Some(failed) = moves
        .iter()
        .find(|one| matches!(one.step, MigrationStep::Undone | MigrationStep::Failed))
    {
        return Err(failed_move("the rebalance finished", failed));
    }
    if moves.len() < needed {
        return Err(CliError::local(
            format!(
                "the rebalance ended after {} of {needed} moves: it was stopped, or disruption budgets allowed no more",
                moves.len()
            ),
            "`quorate cluster rebalance --dry-run` shows the remaining moves",
        ));
    }
    Ok(())
}
