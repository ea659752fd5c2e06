//! Agents as tables.

use serde_json::json;

use crate::{
    cli::{
        CliError,
        output::{Output, Row, age, or_dash, print_lines, word},
    },
    client::types::{AgentView, DryRun, GenerationView, List, PlacementExplanation, ReplicaView},
    model::RolloutState,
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
            word(&self.state),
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
                self.spec.command.clone(),
            ]);
        }
        cells
    }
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
            word(&self.state),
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

/// A generation, and the one before it.
impl Row for (&GenerationView, Option<&GenerationView>) {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["GENERATION", "PLACED", "REPLACED", "CHANGED"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let (one, before) = self;
        let changed = before.map(|before| {
            let (old, new) = (json!(before.spec), json!(one.spec));
            let fields = new
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(field, value)| old[field] != **value);
            fields
                .map(|(field, _)| field.as_str())
                .collect::<Vec<_>>()
                .join(", ")
        });
        let replaced = one.until.map(|until| format!("{} ago", age(until)));
        vec![
            one.generation.to_string(),
            one.placed.to_string(),
            or_dash(replaced),
            or_dash(changed),
        ]
    }
}

pub(super) fn history(output: &Output, history: &List<GenerationView>) -> Result<(), CliError> {
    let before = [None].into_iter().chain(history.items.iter().map(Some));
    output.rows(&history.items.iter().zip(before).collect::<Vec<_>>(), history)
}

pub(super) fn agent(output: &Output, agent: &AgentView) -> Result<(), CliError> {
    output.one(agent)?;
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
    Ok(())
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
