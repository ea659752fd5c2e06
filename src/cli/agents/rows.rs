//! Agents as tables.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    CliError, Context,
    client::types::{
        AgentView, DryRun, FINGERPRINT_LABEL, GenerationView, List, PlacementExplanation, ReplicaView,
    },
    gateway,
    model::{AgentSpec, AgentState, Bundles, RolloutState},
    output::{Output, Row, age, moment, or_dash, print_lines, word},
};

impl Row for AgentView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "NAME",
            "STATE",
            "RUNNING",
            "CONTAINER",
            "RESTARTS",
            "AGE",
            "REASON",
        ];
        if wide {
            head.extend(["ID", "DESIRED", "GENERATION", "UPDATED", "EPOCH", "COMMAND"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut containers: Vec<_> = self
            .replicas
            .iter()
            .filter_map(|replica| replica.container_name.as_ref())
            .collect();
        containers.sort_unstable();
        containers.dedup();
        let unfinished = self
            .rollout
            .as_ref()
            .filter(|rollout| !rollout.state.is_complete());
        let mut cells = vec![
            self.name.to_string(),
            state(self.state, self.sleeping),
            format!("{}/{}", self.counts.running, self.spec.replicas),
            match containers.as_slice() {
                [first, _, ..] => format!("{first} +{}", containers.len() - 1),
                few => or_dash(few.first()),
            },
            self.restarts.to_string(),
            age(self.deployed_at),
            unfinished.map_or_else(
                || self.reason.clone(),
                |rollout| {
                    format!(
                        "rollout {}: {}",
                        word(&rollout.state),
                        rollout.obstacle.as_ref().unwrap_or(&rollout.reason)
                    )
                },
            ),
        ];
        if wide {
            cells.extend([
                self.id.to_string(),
                word(&self.desired),
                self.generation.to_string(),
                self.counts.updated.to_string(),
                self.epoch.to_string(),
                match &self.spec.image {
                    Some(image) if self.spec.command.is_empty() => format!("(entry point of {image})"),
                    _ => self.spec.command.clone(),
                },
            ]);
        }
        cells
    }
}

fn state(state: AgentState, sleeping: bool) -> String {
    if sleeping { "sleeping".into() } else { word(&state) }
}

impl Row for ReplicaView {
    fn head(_: bool) -> Vec<&'static str> {
        vec![
            "REPLICA",
            "STATE",
            "CONTAINER",
            "GENERATION",
            "EPOCH",
            "RESTARTS",
            "REASON",
        ]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.ordinal.to_string(),
            state(self.state, self.sleeping),
            or_dash(self.container_name.as_ref()),
            or_dash(self.generation),
            self.epoch.to_string(),
            self.restarts.to_string(),
            self.reason.clone(),
        ]
    }
}

impl Row for PlacementExplanation {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["CONTAINER", "FITS", "WHY"];
        if wide {
            head.push("ID");
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![
            or_dash(self.container_name.as_ref()),
            if self.fits { "yes" } else { "no" }.to_owned(),
            self.verdict.clone(),
        ];
        if wide {
            cells.push(self.container.to_string());
        }
        cells
    }
}

/// The fields that differ between two specs. An unset field may be absent from either.
fn changed_fields(old: &AgentSpec, new: &AgentSpec) -> String {
    let [old, new] = &[old, new].map(|spec| {
        let mut spec = json!(spec);
        // These change with every deployment.
        spec["last_deploy"] = Value::Null;
        spec["labels"][FINGERPRINT_LABEL] = Value::Null;
        spec
    });
    let fields = [old, new]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(|spec| spec.keys());
    let changed: BTreeSet<_> = fields
        .map(String::as_str)
        .filter(|field| old[field] != new[field])
        .collect();
    Vec::from_iter(changed).join(", ")
}

/// A generation, and the one before it.
impl Row for (&GenerationView, Option<&GenerationView>) {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["GENERATION", "PLACED", "REPLACED", "CHANGED"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let (one, before) = self;
        let changed = before.map(|before| changed_fields(&before.spec, &one.spec));
        let replaced = one.until.map(|until| format!("{} ago", age(until)));
        vec![
            one.generation.to_string(),
            one.placed.to_string(),
            or_dash(replaced),
            or_dash(changed),
        ]
    }
}

/// A generation of an agent that has had bundles.
struct WithBundles<'a>((&'a GenerationView, Option<&'a GenerationView>));

impl Row for WithBundles<'_> {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = <(&GenerationView, Option<&GenerationView>)>::head(wide);
        head.extend(["CODE", "DEPENDENCIES", "COMMIT"]);
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = self.0.cells(wide);
        let bundles = self.0.0.spec.bundles.as_deref();
        cells.extend(bundles.map(short_ids).unwrap_or_default().map(or_dash));
        cells
    }
}

impl Row for crate::model::JobRun {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["RUN", "DUE", "STARTED", "TOOK", "RESULT", "EXIT CODE", "ATTEMPTS"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let took = self.ended_at.map(|end| end.since(self.started_at).as_secs_f64());
        vec![
            self.number.to_string(),
            self.due.map_or_else(|| "by hand".into(), moment),
            age(self.started_at),
            or_dash(took.map(|seconds| format!("{seconds:.1}s"))),
            word(&self.result),
            or_dash(self.exit_code),
            or_dash((self.attempts > 0).then_some(self.attempts)),
        ]
    }
}

/// The abbreviated code, dependencies and commit.
fn short_ids(bundles: &Bundles) -> [Option<String>; 3] {
    let commit = bundles.git_commit.as_deref().map(|commit| {
        let (id, suffix) = commit.split_at(commit.find('-').unwrap_or(commit.len()));
        format!("{id:.12}{suffix}")
    });
    [
        Some(bundles.code.short()),
        bundles.dependencies.map(|id| id.short()),
        commit,
    ]
}

pub(super) fn history(output: &Output, history: &List<GenerationView>) -> Result<(), CliError> {
    let before = [None].into_iter().chain(history.items.iter().map(Some));
    let rows = history.items.iter().zip(before);
    if history.items.iter().any(|one| one.spec.bundles.is_some()) {
        return output.rows(&rows.map(WithBundles).collect::<Vec<_>>(), history);
    }
    output.rows(&rows.collect::<Vec<_>>(), history)
}

/// `agent get`.
pub(super) async fn show(Context { client, output }: &Context, name: &str) -> Result<(), CliError> {
    let found = client.agent(name).await?;
    agent(output, &found)?;
    if output.is_table()
        && output.has_headers()
        && let Some(exposed) = gateway::exposure(client, &found.spec, std::time::Duration::ZERO).await
    {
        print_lines("\n")?;
        gateway::print_urls(&exposed)?;
    }
    Ok(())
}

pub(super) fn agent(output: &Output, agent: &AgentView) -> Result<(), CliError> {
    output.one(agent)?;
    let has_details = output.is_table() && output.has_headers();
    if let Some(bundles) = agent.spec.bundles.as_deref().filter(|_| has_details) {
        let named = ["code", "dependencies", "commit"]
            .into_iter()
            .zip(short_ids(bundles));
        let named: Vec<_> = named
            .filter_map(|(what, id)| Some(format!("{what} {}", id?)))
            .collect();
        print_lines(&format!(
            "\ngeneration {}: {}\n",
            agent.generation,
            named.join(", ")
        ))?;
    }
    if let Some(digest) = agent.spec.image_digest.as_ref().filter(|_| has_details) {
        print_lines(&format!("\nimage digest: {digest}\n"))?;
    }
    if let Some((line, progress)) = schedule_line(agent).zip(agent.schedule.as_ref())
        && output.is_table()
    {
        print_lines(&format!("\n{line}\n"))?;
        if let Some(at) = progress.last_success {
            print_lines(&format!("last success: {} ago\n", age(at)))?;
        }
        if progress.skipped > 0 {
            print_lines(&format!("runs skipped in a row: {}\n", progress.skipped))?;
        }
        if !progress.runs.is_empty() {
            print_lines("\n")?;
            output.rows(&progress.runs, agent)?;
        }
    }
    if output.is_table() && (agent.replicas.len() > 1 || agent.rollout.is_some()) {
        print_lines("\n")?;
        output.rows(&agent.replicas, agent)?;
        if let Some(rollout) = agent
            .rollout
            .as_ref()
            .filter(|rollout| rollout.state == RolloutState::Reverted)
        {
            print_lines(&format!("\nthe last rollout was reverted: {}\n", rollout.reason))?;
        }
    }
    for replica in agent.replicas.iter().filter(|_| output.is_table()) {
        if replica.attempts > 1 {
            print_lines(&format!(
                "\nreplica {} has had {} attempts, so it may have repeated work\n",
                replica.ordinal, replica.attempts
            ))?;
        }
        if let Some(went_back) = replica.went_back {
            print_lines(&format!(
                "\n{} ago, replica {} {}\n",
                age(went_back.at),
                replica.ordinal,
                agent.spec.describe_going_back(went_back)
            ))?;
        }
    }
    // The reason of a replica that runs again does not say why its last process ended.
    let has_restarted = |replica: &ReplicaView| replica.restarts > 0 && replica.state == AgentState::Running;
    if has_details && agent.replicas.iter().any(has_restarted) {
        print_lines(&format!(
            "\na process was restarted; `quorate agent logs {}` shows its output and how it ended, with --previous if it has moved since\n",
            agent.name
        ))?;
    }
    Ok(())
}

/// The schedule of a job and its next run, if it has one.
pub(crate) fn schedule_line(agent: &AgentView) -> Option<String> {
    let (schedule, progress) = agent.spec.schedule.as_ref().zip(agent.schedule.as_ref())?;
    let next = progress.next_run.map_or_else(|| "none".into(), moment);
    Some(format!(
        "schedule: {} ({}); next run: {next}",
        schedule.cron, schedule.timezone
    ))
}

pub(super) fn dry_run(output: &Output, tried: &DryRun) -> Result<(), CliError> {
    output.print_result(
        &format!(
            "nothing was changed; processes that would be stopped: {}",
            tried.stops
        ),
        tried,
    )?;
    if let Some(agent) = tried.agent.as_ref().filter(|_| output.is_table()) {
        print_lines("\n")?;
        output.rows(&agent.replicas, tried)?;
        print_lines("\n")?;
        output.rows(&tried.explanation, tried)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_names_removed_fields_too() {
        let [old, new] = [
            json!({"name": "web", "image": "app", "expose": {}, "labels": {FINGERPRINT_LABEL: "a"}}),
            json!({"name": "web", "keyed": true, "labels": {FINGERPRINT_LABEL: "b"}}),
        ]
        .map(|spec| serde_json::from_value(spec).unwrap());
        assert_eq!(changed_fields(&old, &new), "expose, image, keyed");
    }
}
