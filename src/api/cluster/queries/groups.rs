//! `/api/v1/cluster/topology/groups`: the topology with containers in groups, for clusters of any size.

use std::{borrow::Cow, collections::BTreeMap, str::FromStr, sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    response::Response,
};
use tokio::{sync::Mutex, time::Instant};

use super::{
    digests::Digests,
    filters::{MAX_OFFSET, number},
    ranking::{Ranked, Tally, Window},
    reasons::Output,
    tables::containers::engine_name,
};
use crate::{
    App, Routes,
    api_types::{ContainerGroup, EngineLink, GroupMember, GroupMigration, GroupedTopology},
    cluster::topology::{Links, agent_node, poll_neighbours, polled_status},
    consensus::Status,
    http::Problem,
    model::{
        AgentState, Container, ContainerId, ContainerState, Labels, ManagerId, Neighbours, PlacementRole,
        RoundTrip,
    },
    openapi::parameters::{Fresh, Offset},
    peers::PeerResponses,
    security::Action,
    state, views,
};

const PARAMETERS: &[&str] = &[
    "consistency",
    "min_revision",
    "group_by",
    "group",
    "offset",
    "limit",
];

/// The maximum number of groups, of containers and of engines in a response.
const MAX_NODES: usize = 100;

/// The maximum number of replicas that are listed for a container.
const MAX_REPLICAS: usize = 24;

/// How long the managers' round-trip times are reused. Each poll transfers one entry for every session.
const NEIGHBOURS_TTL: Duration = Duration::from_secs(1);

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: groups)
}

/// Get the cluster topology in groups
///
/// Returns the managers, the engines, the migrations in progress and one page of container groups, worst first. Groups list
/// their containers if the cluster has at most 100. With `group`, returns only that group, with one page of its containers.
#[utoipa::path(get, path = "/api/v1/cluster/topology/groups", tag = "cluster",
    operation_id = "cluster.topology_groups",
    params(
        ("group_by" = Option<String>, Query, description = "`engine` (the default), `machine`, `manager` or `label:KEY`",
            pattern = "^(engine|machine|manager|label:[A-Za-z0-9._/-]{1,128})$"),
        ("group" = Option<String>, Query, description = "the key of the group to open, which may be empty"),
        Offset,
        ("limit" = Option<u32>, Query, description = "the maximum number of groups, or with `group` of its containers; \
            defaults to 50", minimum = 1, maximum = 100),
        Fresh,
    ),
    responses((status = 200, body = GroupedTopology)))]
pub(super) async fn groups(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let params = call.params(PARAMETERS)?;
    let group_by = params.parse(
        "group_by",
        "`engine`, `machine`, `manager`, or `label:` followed by a label key",
    )?;
    let query = GroupQuery {
        group_by: group_by.unwrap_or(GroupBy::Engine),
        open: params.get("group").map(str::to_owned),
        window: Window {
            offset: number(&params, "offset", 0..=MAX_OFFSET, 0)?,
            limit: number(&params, "limit", 1..=MAX_NODES, 50)?,
        },
        output: Output::for_caller(&call),
    };
    let view = app.view(&params).await?;
    let (neighbours, status) = tokio::join!(app.scanner().neighbours.get(&app), polled_status(&app));
    let response = app.scanner().respond(view, move |state, digests| {
        let map = Map {
            query: &query,
            state,
            digests,
            status: &status,
            links: Links::new(state, &status, &neighbours.answered),
        };
        map.draw(neighbours.unanswered.clone())
    });
    response.await
}

type AllNeighbours = Arc<PeerResponses<Neighbours>>;

/// The most recent poll of the managers' neighbours. Concurrent requests share one poll.
#[derive(Default)]
pub(super) struct NeighbourCache(Mutex<Option<(Instant, AllNeighbours)>>);

impl NeighbourCache {
    async fn get(&self, app: &App) -> AllNeighbours {
        let mut last = self.0.lock().await;
        if let Some((_, cached)) = last.as_ref().filter(|(at, _)| at.elapsed() < NEIGHBOURS_TTL) {
            return cached.clone();
        }
        let polled = Arc::new(poll_neighbours(app).await);
        *last = Some((Instant::now(), polled.clone()));
        polled
    }
}

enum GroupBy {
    Engine,
    Machine,
    Manager,
    Label(String),
}

impl FromStr for GroupBy {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "engine" => Ok(Self::Engine),
            "machine" => Ok(Self::Machine),
            "manager" => Ok(Self::Manager),
            _ => {
                let key = text.strip_prefix("label:").ok_or(())?;
                Labels::new(BTreeMap::from([(key.to_owned(), String::new())])).map_err(|_| ())?;
                Ok(Self::Label(key.to_owned()))
            }
        }
    }
}

struct GroupQuery {
    group_by: GroupBy,
    /// The key of the only group to return.
    open: Option<String>,
    window: Window,
    output: Output,
}

/// The containers with one key.
#[derive(Default)]
struct Group<'a> {
    members: Vec<&'a Container>,
    containers: Tally<ContainerState>,
    replicas: Tally<AgentState>,
}

impl Group<'_> {
    fn rank(&self) -> (usize, usize) {
        (
            self.containers.worst_rank(ContainerState::Ready),
            self.replicas.worst_rank(AgentState::Running),
        )
    }
}

/// Builds one response.
struct Map<'a> {
    query: &'a GroupQuery,
    state: &'a state::State,
    digests: &'a Digests,
    status: &'a Status,
    links: Links,
}

impl<'a> Map<'a> {
    fn draw(&self, unanswered: Vec<ManagerId>) -> GroupedTopology {
        let (counts, mut all) = (self.state.counts(), self.all_groups());
        let total_groups = all.len();
        let (page, members) = match &self.query.open {
            Some(key) => (
                Vec::from_iter(all.remove_entry(key.as_str())),
                Some(self.query.window),
            ),
            None => (
                self.query.window.select(Vec::from_iter(all), |a, b| {
                    (a.1.rank(), &a.0).cmp(&(b.1.rank(), &b.0))
                }),
                (counts.containers <= MAX_NODES).then_some(Window::first(MAX_NODES)),
            ),
        };
        let groups: Vec<_> = page
            .into_iter()
            .map(|(key, group)| self.describe(key.into_owned(), group, members))
            .collect();
        GroupedTopology {
            revision: self.state.revision(),
            leader: self.status.leader,
            managers: self.links.managers(self.status),
            unanswered,
            sessions: sessions(self.state.containers(None).map(|container| &**container)),
            total_engines: counts.engines,
            engines: self.engines(&groups),
            total_containers: counts.containers,
            total_groups,
            groups,
            migrations: self.migrations(),
            links: crate::cluster::topology::agent_links(self.state)
                .take(256)
                .collect(),
        }
    }

    fn key_of(&self, container: &'a Container) -> Cow<'a, str> {
        let key = match &self.query.group_by {
            GroupBy::Engine => engine_name(self.state, container).map(|name| Cow::from(name.as_str())),
            GroupBy::Machine => container.machine().map(Cow::from),
            GroupBy::Manager => container.holder().map(|id| Cow::from(id.to_string())),
            GroupBy::Label(key) => container.labels.get(key).map(Cow::from),
        };
        key.unwrap_or_default()
    }

    fn all_groups(&self) -> BTreeMap<Cow<'a, str>, Group<'a>> {
        // An engine or a manager without containers is still on the map.
        let keys: Vec<Cow<'a, str>> = match self.query.group_by {
            GroupBy::Engine => self
                .state
                .engines()
                .map(|engine| engine.name.as_str().into())
                .collect(),
            GroupBy::Manager => self
                .status
                .managers
                .keys()
                .map(|id| id.to_string().into())
                .collect(),
            GroupBy::Machine | GroupBy::Label(_) => Vec::new(),
        };
        let mut groups: BTreeMap<_, _> = keys.into_iter().map(|key| (key, Group::default())).collect();
        for container in self.state.containers(None) {
            let group = groups.entry(self.key_of(container)).or_default();
            group.members.push(container);
            group.containers.add(container.state, 1);
            group.replicas.merge(self.digests.replicas_in(container.id));
        }
        groups
    }

    fn describe(&self, key: String, group: Group<'a>, members: Option<Window>) -> ContainerGroup {
        let mut trips: Vec<_> = group
            .members
            .iter()
            .filter_map(|one| self.round_trip(one))
            .collect();
        trips.sort_unstable();
        ContainerGroup {
            key,
            containers: group.containers.counts(),
            replicas: group.replicas.counts(),
            sessions: sessions(group.members.iter().copied()),
            round_trip_median_micros: trips.get(trips.len() / 2).copied(),
            round_trip_max_micros: trips.last().copied(),
            members: members.map(|window| self.members(&group.members, window)),
        }
    }

    /// The round-trip time of a container's current session. The cache may still hold that of an earlier one.
    fn round_trip(&self, container: &Container) -> Option<RoundTrip> {
        let (manager, trip) = self.links.session(container.id)?;
        trip.filter(|_| container.holder() == Some(manager))
    }

    fn members(&self, containers: &[&'a Container], window: Window) -> Vec<GroupMember> {
        let ranked = containers.iter().map(|container| {
            let replicas = self
                .digests
                .replicas_in(container.id)
                .worst_rank(AgentState::Running);
            ((container.state.rank(), replicas, &container.name), *container)
        });
        let page = window.select(ranked.collect(), |a, b| a.0.cmp(&b.0));
        page.into_iter()
            .map(|(_, container)| self.member(container))
            .collect()
    }

    fn member(&self, container: &Container) -> GroupMember {
        let placements = self.state.placements_in(container.id);
        let replicas: Vec<_> = placements
            .filter(|placement| placement.role == PlacementRole::Active)
            .filter_map(|placement| agent_node(self.state, placement))
            .collect();
        GroupMember {
            id: container.id,
            name: container.name.clone(),
            state: container.state,
            engine: engine_name(self.state, container).cloned(),
            session: container.holder(),
            round_trip_micros: self.round_trip(container),
            cordoned: container.cordoned.is_some(),
            drain: container.drain.as_ref().map(|drain| drain.state),
            total_replicas: replicas.len(),
            replicas: Window::first(MAX_REPLICAS).select(replicas, |a, b| {
                (a.state.rank(), &a.name, a.replica).cmp(&(b.state.rank(), &b.name, b.replica))
            }),
        }
    }

    fn engines(&self, groups: &[ContainerGroup]) -> Vec<EngineLink> {
        let by_engine = matches!(self.query.group_by, GroupBy::Engine);
        let ranked = self.state.engines().map(|engine| {
            let has_group = by_engine && groups.iter().any(|group| group.key == engine.name.as_str());
            ((!has_group, engine.state.rank(), &engine.name), engine)
        });
        let first = Window::first(MAX_NODES).select(ranked.collect(), |a, b| a.0.cmp(&b.0));
        let links = first.into_iter().map(|(_, engine)| {
            let watcher = self.links.engine(engine.id);
            EngineLink {
                id: engine.id,
                name: engine.name.clone(),
                state: engine.state,
                watched_by: watcher.map(|(manager, _)| manager),
                round_trip_micros: watcher.and_then(|(_, trip)| trip),
            }
        });
        links.collect()
    }

    fn migrations(&self) -> Vec<GroupMigration> {
        let group_of = |id: ContainerId| {
            let key = self.state.container(id).map(|container| self.key_of(container));
            key.unwrap_or_default().into_owned()
        };
        let moving = self.state.moving().map(|one| {
            let mut migration = views::migration(one, self.state);
            migration.reason = self.query.output.filter(&migration.reason);
            GroupMigration {
                migration,
                from_group: group_of(one.from),
                to_group: group_of(one.to),
            }
        });
        moving.collect()
    }
}

/// Counts the sessions of containers by manager id.
fn sessions<'a>(containers: impl Iterator<Item = &'a Container>) -> BTreeMap<String, usize> {
    let mut counts: BTreeMap<ManagerId, usize> = BTreeMap::new();
    for manager in containers.filter_map(Container::holder) {
        *counts.entry(manager).or_default() += 1;
    }
    counts
        .into_iter()
        .map(|(id, count)| (id.to_string(), count))
        .collect()
}
