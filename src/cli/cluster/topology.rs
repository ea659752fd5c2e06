//! `quorate cluster topology`: the graph as text.

use crate::{
    CliError,
    client::types::{ContainerNode, EngineNode, ManagerNode, Topology},
    model::{EngineId, RoundTrip, text::escaped},
    output::{Output, or_dash, print_lines, word},
};

/// Draws it for people, or shows it as data.
pub(crate) fn show(topology: &Topology, output: &Output) -> Result<(), CliError> {
    if !output.is_table() {
        return output.value(topology);
    }
    print_lines(&drawn(topology))?;
    warn_unanswered(&topology.unanswered, "round-trip times");
    Ok(())
}

/// Reports on standard error which managers did not respond, and the data that is `missing` as a result.
pub(super) fn warn_unanswered(managers: &[u64], missing: &str) {
    if !managers.is_empty() {
        let silent: Vec<_> = managers.iter().map(u64::to_string).collect();
        eprintln!(
            "manager {} did not respond, so its {missing} are missing",
            silent.join(", ")
        );
    }
}

fn drawn(topology: &Topology) -> String {
    let mut lines = Vec::new();
    lines.push("managers".to_owned());
    for (last, manager) in ends(&topology.managers) {
        draw_manager(
            &mut lines,
            branch(last),
            manager,
            topology.leader == Some(manager.id),
        );
    }
    for engine in &topology.engines {
        draw_engine(&mut lines, engine);
        draw_containers(&mut lines, topology, Some(engine.id));
        draw_networks(&mut lines, topology, engine);
    }
    if topology
        .containers
        .iter()
        .any(|container| container.engine.is_none())
    {
        lines.push("\ncontainers without an engine".to_owned());
        draw_containers(&mut lines, topology, None);
    }
    if !topology.links.is_empty() {
        lines.push("\nlinks".to_owned());
    }
    for (last, link) in ends(&topology.links) {
        let port = link.port.map(|port| format!(":{port}")).unwrap_or_default();
        let problem = link
            .problem
            .as_deref()
            .map(|why| format!(" fails: {}", escaped(why)))
            .unwrap_or_default();
        lines.push(format!(
            "{} {} -> {}{port}{problem}",
            branch(last),
            link.from,
            link.to
        ));
    }
    lines.push(String::new());
    lines.join("\n")
}

fn draw_manager(lines: &mut Vec<String>, branch: &str, manager: &ManagerNode, leads: bool) {
    let what = match (leads, manager.voter, manager.healthy) {
        (true, _, _) => "leader",
        (_, _, false) => "unresponsive",
        (_, true, true) => "follower",
        (_, false, true) => "joining",
    };
    let reaches: Vec<_> = manager
        .reaches
        .iter()
        .map(|edge| format!("{} in {}", edge.manager, trip(edge.round_trip_micros)))
        .collect();
    let reaches = if reaches.is_empty() {
        String::new()
    } else {
        format!(", reaches {}", reaches.join(", "))
    };
    lines.push(format!("{branch} {} {} {what}{reaches}", manager.id, manager.api));
}

fn draw_engine(lines: &mut Vec<String>, engine: &EngineNode) {
    let state = word(&engine.state);
    let watched = engine.watched_by.map_or_else(String::new, |manager| {
        format!(
            ", responds to manager {manager} in {}",
            trip(engine.round_trip_micros)
        )
    });
    lines.push(format!(
        "\nengine {} {} {state}{watched}",
        engine.name, engine.url
    ));
}

fn draw_containers(lines: &mut Vec<String>, topology: &Topology, engine: Option<EngineId>) {
    let here: Vec<_> = topology
        .containers
        .iter()
        .filter(|c| c.engine == engine)
        .collect();
    for (last, container) in ends(&here) {
        draw_container(lines, last, container);
    }
}

fn draw_networks(lines: &mut Vec<String>, topology: &Topology, engine: &EngineNode) {
    for network in &engine.networks {
        let connected = topology
            .containers
            .iter()
            .filter(|container| network.containers.contains(&container.id));
        let names: Vec<_> = connected.map(|container| container.name.as_str()).collect();
        lines.push(format!("network {} connects {}", network.name, names.join(", ")));
    }
}

fn draw_container(lines: &mut Vec<String>, last: bool, container: &ContainerNode) {
    let state = word(&container.state);
    let session = container.session.map_or_else(String::new, |manager| {
        format!(
            ", session with manager {manager} in {}",
            trip(container.round_trip_micros)
        )
    });
    lines.push(format!("{} {} {state}{session}", branch(last), container.name));
    let stem = if last { "   " } else { "│  " };
    for (last, agent) in ends(&container.agents) {
        let state = word(&agent.state);
        lines.push(format!("{stem}{} {} {state}", branch(last), agent.name));
    }
}

/// Each with whether it is the last.
fn ends<T>(all: &[T]) -> impl Iterator<Item = (bool, &T)> {
    all.iter().enumerate().map(|(at, one)| (at + 1 == all.len(), one))
}

fn branch(last: bool) -> &'static str {
    if last { "└─" } else { "├─" }
}

pub(super) fn trip(micros: Option<RoundTrip>) -> String {
    or_dash(micros.map(|RoundTrip(micros)| format!("{}.{:02} ms", micros / 1000, micros % 1000 / 10)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        client::types::{AgentNode, ManagerEdge, NetworkNode},
        model::{AgentId, AgentState, ContainerId, ContainerState, EngineState},
    };

    #[test]
    fn the_graph_is_drawn_as_trees() {
        let manager = |id, voter, reaches| ManagerNode {
            id,
            api: format!("10.0.0.{id}:7800"),
            voter,
            healthy: true,
            reaches,
        };
        let container = |id, name: &str, engine: Option<u64>, session| ContainerNode {
            id: ContainerId(id),
            name: name.parse().unwrap(),
            state: ContainerState::Ready,
            engine: engine.map(EngineId),
            session,
            round_trip_micros: session.map(|_| RoundTrip(1_234)),
            agents: Vec::new(),
        };
        let mut inside = container(1, "inside", Some(5), Some(1));
        inside.agents.push(AgentNode {
            id: AgentId(7),
            replica: 1,
            name: "web".parse().unwrap(),
            state: AgentState::Running,
        });
        let edge = ManagerEdge {
            manager: 2,
            round_trip_micros: Some(RoundTrip(250)),
        };
        let topology = Topology {
            revision: 9,
            links: Vec::new(),
            leader: Some(1),
            managers: vec![manager(1, true, vec![edge]), manager(2, false, vec![])],
            engines: vec![EngineNode {
                id: EngineId(5),
                name: "docker".parse().unwrap(),
                url: "unix:///run/docker.sock".parse().unwrap(),
                state: EngineState::Connected,
                watched_by: Some(1),
                round_trip_micros: Some(RoundTrip(800)),
                networks: vec![NetworkNode {
                    name: "app_default".to_owned(),
                    containers: vec![ContainerId(1)],
                }],
            }],
            containers: vec![inside, container(2, "lone", None, None)],
            unanswered: vec![],
        };
        let expected = "\
managers
├─ 1 10.0.0.1:7800 leader, reaches 2 in 0.25 ms
└─ 2 10.0.0.2:7800 joining

engine docker unix:///run/docker.sock connected, responds to manager 1 in 0.80 ms
└─ inside ready, session with manager 1 in 1.23 ms
   └─ web running
network app_default connects inside

containers without an engine
└─ lone ready
";
        assert_eq!(drawn(&topology), expected);
    }
}
