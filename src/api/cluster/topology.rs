//! `/api/v1/cluster/topology`: what there is and who reaches whom, with measured round trips.
//!
//! What is registered comes from the state, and with it who holds which session. Round trips are held by each
//! manager for itself: the one that is asked asks the others, and names who did not answer.

use std::collections::BTreeMap;

use axum::{
    extract::{Request, State},
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{
        AgentLink, AgentNode, ContainerNode, EngineNode, ManagerEdge, ManagerNode, NetworkNode, Topology,
    },
    consensus::Status,
    http::Problem,
    model::{Container, ContainerId, Engine, EngineId, ManagerId, Neighbours, Placement, RoundTrip},
    openapi::parameters::Fresh,
    peers::PeerResponses,
    security::Action,
    state,
};

const TOPOLOGY: &[&str] = &["consistency", "min_revision"];

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: topology)
}

/// Get the cluster topology
///
/// Returns a graph of managers, engines, networks, containers and agents, with round-trip times.
#[utoipa::path(get, path = "/api/v1/cluster/topology", tag = "cluster",
    operation_id = "cluster.topology",
    params(
        Fresh,
    ),
    responses((status = 200, body = Topology)))]
pub(crate) async fn topology(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let view = app.view(&call.params(TOPOLOGY)?).await?;
    let (neighbours, status) = tokio::join!(poll_neighbours(&app), polled_status(&app));
    let topology = draw(&view.state, &status, neighbours.answered, neighbours.unanswered);
    Ok(view.json(&topology))
}

/// Collects the round-trip times of all managers, including this one.
pub(super) async fn poll_neighbours(app: &App) -> PeerResponses<Neighbours> {
    let mut all = app.peer_queries().neighbours_of_others().await;
    let here = app.peer_queries().neighbours_here();
    all.answered.insert(app.consensus().id(), here);
    all
}

/// Raft's status, with the health of each manager as it was polled just now.
pub(super) async fn polled_status(app: &App) -> Status {
    let (mut status, managers) = app.roll_call().take().await;
    for now in managers {
        status
            .managers
            .entry(now.id)
            .and_modify(|known| known.healthy = now.healthy);
    }
    status
}

/// The graph as the state has it: sessions are where their records say, and nothing is measured.
pub(crate) fn registered(state: &state::State, status: &Status) -> Topology {
    let unasked = status.managers.keys().copied().collect();
    Topology {
        unanswered: Vec::new(),
        ..draw(state, status, BTreeMap::new(), unasked)
    }
}

/// Who sees it, and how far away.
type Observer = (ManagerId, Option<RoundTrip>);

/// The connections that the managers report, indexed by their other end.
#[derive(Default)]
pub(super) struct Links {
    reaches: BTreeMap<ManagerId, Vec<ManagerEdge>>,
    engines: BTreeMap<EngineId, Observer>,
    sessions: BTreeMap<ContainerId, Observer>,
}

impl Links {
    pub(super) fn new(
        state: &state::State,
        status: &Status,
        neighbours: &BTreeMap<ManagerId, Neighbours>,
    ) -> Self {
        let mut links = Self::default();
        for (&by, seen) in neighbours {
            let edges = seen.managers.iter().map(|&(manager, trip)| ManagerEdge {
                manager,
                round_trip_micros: trip,
            });
            links.reaches.insert(by, edges.collect());
            // A manager that was deposed a moment ago may still watch.
            for &(id, trip) in &seen.engines {
                if status.leader == Some(by) || !links.engines.contains_key(&id) {
                    links.engines.insert(id, (by, Some(trip)));
                }
            }
            // A session that moved may be with its former manager for a moment still; the record names the new one.
            for &(id, trip) in &seen.sessions {
                let holder = || state.container(id).and_then(|container| container.holder());
                if !links.sessions.contains_key(&id) || holder() == Some(by) {
                    links.sessions.insert(id, (by, trip));
                }
            }
        }
        links
    }

    pub(super) fn managers(&self, status: &Status) -> Vec<ManagerNode> {
        let managers = status.managers.values().map(|manager| ManagerNode {
            id: manager.id,
            api: manager.info.api.clone(),
            voter: manager.voter,
            healthy: manager.healthy,
            reaches: self.reaches.get(&manager.id).cloned().unwrap_or_default(),
        });
        managers.collect()
    }

    pub(super) fn engine(&self, id: EngineId) -> Option<Observer> {
        self.engines.get(&id).copied()
    }

    pub(super) fn session(&self, id: ContainerId) -> Option<Observer> {
        self.sessions.get(&id).copied()
    }
}

fn draw(
    state: &state::State,
    status: &Status,
    neighbours: BTreeMap<ManagerId, Neighbours>,
    unanswered: Vec<ManagerId>,
) -> Topology {
    let links = Links::new(state, status, &neighbours);
    let mut networks = networks(state);
    Topology {
        revision: state.revision(),
        leader: status.leader,
        managers: links.managers(status),
        engines: state
            .engines()
            .map(|engine| {
                let networks = networks.remove(&engine.id).unwrap_or_default();
                engine_node(engine, links.engines.get(&engine.id), networks)
            })
            .collect(),
        containers: state
            .containers(None)
            .map(|container| {
                let silent = container.holder().filter(|holder| unanswered.contains(holder));
                let session = links.session(container.id);
                let session = session.or_else(|| silent.map(|holder| (holder, None)));
                container_node(state, container, session)
            })
            .collect(),
        links: agent_links(state).collect(),
        unanswered,
    }
}

pub(super) fn agent_links(state: &state::State) -> impl Iterator<Item = AgentLink> {
    state.linking_agents().flat_map(move |agent| {
        agent.spec.links.iter().map(move |link| AgentLink {
            from: agent.spec.name.clone(),
            to: link.agent.clone(),
            port: link.port,
            problem: state
                .link_target(agent, link)
                .err()
                .map(|error| error.to_string()),
        })
    })
}

/// The networks that registered containers are connected to, of each engine and by name.
fn networks(state: &state::State) -> BTreeMap<EngineId, Vec<NetworkNode>> {
    let mut all: BTreeMap<(EngineId, &str), Vec<ContainerId>> = BTreeMap::new();
    for container in state.containers(None) {
        let Some(place) = &container.engine else { continue };
        for network in container.networks.iter() {
            all.entry((place.engine, network)).or_default().push(container.id);
        }
    }
    let mut networks: BTreeMap<EngineId, Vec<NetworkNode>> = BTreeMap::new();
    for ((engine, name), containers) in all {
        let name = name.to_owned();
        networks
            .entry(engine)
            .or_default()
            .push(NetworkNode { name, containers });
    }
    networks
}

fn engine_node(engine: &Engine, seen: Option<&Observer>, networks: Vec<NetworkNode>) -> EngineNode {
    EngineNode {
        id: engine.id,
        name: engine.name.clone(),
        url: engine.url.clone(),
        state: engine.state,
        watched_by: seen.map(|(by, _)| *by),
        round_trip_micros: seen.and_then(|(_, trip)| *trip),
        networks,
    }
}

pub(super) fn agent_node(state: &state::State, placement: &Placement) -> Option<AgentNode> {
    let agent = state.agent(placement.replica.agent)?;
    Some(AgentNode {
        id: agent.id,
        name: agent.spec.name.clone(),
        replica: placement.replica.ordinal,
        state: placement.state,
    })
}

fn container_node(state: &state::State, container: &Container, session: Option<Observer>) -> ContainerNode {
    let placements = state.placements_in(container.id);
    let agents = placements.filter_map(|placement| agent_node(state, placement));
    ContainerNode {
        id: container.id,
        name: container.name.clone(),
        state: container.state,
        engine: container.engine.as_ref().map(|place| place.engine),
        session: session.map(|(holder, _)| holder),
        round_trip_micros: session.and_then(|(_, trip)| trip),
        agents: agents.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{Command, ContainerCommand},
        model::Resources,
        state::fixture::StateFixture,
    };

    const BOX: ContainerId = ContainerId(1);

    /// Who is shown to hold the session of a container whose record names manager 2, and how far away it is.
    fn session(seen: &[(ManagerId, Option<u64>)], silent: &[ManagerId]) -> Option<(ManagerId, Option<u64>)> {
        let mut bench = StateFixture::with_containers(1);
        let mut moved = bench.connecting(BOX.0, 1, None, Resources::default());
        if let Command::Container(ContainerCommand::Connect { manager, .. }) = &mut moved {
            *manager = 2;
        }
        bench.apply(moved).unwrap();
        let neighbours = seen.iter().map(|(by, trip)| {
            let sessions = vec![(BOX, trip.map(RoundTrip))];
            let seen = Neighbours {
                sessions,
                ..Neighbours::default()
            };
            (*by, seen)
        });
        let neighbours = neighbours.collect();
        let topology = draw(&bench.state, &Status::default(), neighbours, silent.to_vec());
        let shown = &topology.containers[0];
        let micros = shown.round_trip_micros.map(|RoundTrip(micros)| micros);
        shown.session.map(|holder| (holder, micros))
    }

    #[test]
    fn a_session_is_with_the_manager_that_the_record_names() {
        let from_one_to_two = [(1, Some(70)), (2, None)];
        assert_eq!(session(&from_one_to_two, &[]), Some((2, None)));
        let from_two_to_three = [(2, None), (3, Some(70))];
        assert_eq!(session(&from_two_to_three, &[]), Some((2, None)), "for a moment");
        assert_eq!(session(&[(3, Some(70))], &[]), Some((3, Some(70))));
        assert_eq!(session(&[], &[]), None, "manager 2 has answered that it has none");
        assert_eq!(session(&[], &[2]), Some((2, None)), "manager 2 does not answer");
        assert_eq!(session(&[], &[1]), None);
    }
}
