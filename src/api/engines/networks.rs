//! `/api/v1/engines/{name}/networks`: the networks of an engine, and which containers are on them.
//!
//! Any manager answers, by asking the engine itself; nothing here is in the log. What a container is connected to
//! comes back through the engine's events, a moment later.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    App, Routes,
    api_types::{List, NetworkChanged, NetworkConnect, NetworkDisconnect, NetworkRequest, NetworkView},
    engine::{Endpoint, EngineNetwork, NewNetwork},
    http::{Code, Problem, precondition},
    model::{Container, Engine, Name, NetworkName, ObjectKind},
    openapi::parameters::Fresh,
    request::{
        context::{self, RequestContext},
        freshness::READ,
        names::absent,
        read::View,
    },
    security::Action,
};

const ENGINES: &str = "/api/v1/engines/";

/// The longest name besides its own that a container gets on a network, and how many of them.
const ALIASES: (usize, usize) = (63, 16);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, create, remove, connect, disconnect)
}

/// A request about an engine's networks, with the state in which its names are resolved.
struct NetworkCall {
    call: RequestContext,
    view: View,
    engine: Arc<Engine>,
}

impl NetworkCall {
    async fn of(app: &App, request: Request, action: Action, params: &[&str]) -> Result<Self, Problem> {
        let call = app.admit(request, action).await?;
        let name: Name = call.name_in(ENGINES)?;
        let view = app.view(&call.params(params)?).await?;
        let engine = view.state.find_engine(&name).cloned();
        let engine = engine.ok_or_else(|| absent(ObjectKind::Engine, &name))?;
        Ok(Self { call, view, engine })
    }

    /// For a change, which an idempotency key could not keep what it promises for.
    async fn change(app: &App, request: Request) -> Result<Self, Problem> {
        let asked = Self::of(app, request, Action::Write, &[]).await?;
        precondition::none(asked.call.headers())?;
        asked.call.no_key_for(
            "idempotency keys are not supported for changes to an engine's networks: omit `Idempotency-Key`, and list the \
             networks before you retry",
        )?;
        Ok(asked)
    }

    fn endpoint(&self, app: &App) -> Endpoint {
        app.engines().to(&self.engine)
    }

    /// Notes who changes a network of this engine.
    fn note(
        &self,
        app: &App,
        operation: &str,
        network: &str,
    ) -> impl Future<Output = Result<(), Problem>> + Send + use<> {
        let object = format!("{}/{network}", self.engine.name);
        app.note_request(&self.call, operation, Some(&object))
    }

    /// The network in the path.
    fn network(&self) -> Result<NetworkName, Problem> {
        let path = self.call.parts.uri.path();
        let engine = path.strip_prefix(ENGINES).and_then(|rest| rest.split('/').next());
        let before = format!("{ENGINES}{}/networks/", engine.unwrap_or_default());
        self.call.name_in(&before)
    }

    async fn body<T: DeserializeOwned>(&mut self) -> Result<T, Problem> {
        Ok(self.call.json().await?.0)
    }

    /// The engine's own id of one of our containers, which must be on this engine.
    fn container(&self, name: &Name) -> Result<(Name, String), Problem> {
        let state = &self.view.state;
        let container: &Container = state
            .find_container(name)
            .ok_or_else(|| absent(ObjectKind::Container, name))?;
        let elsewhere = |place: String| {
            let (container, engine) = (&container.name, &self.engine.name);
            let words = format!("container `{container}` is not on engine `{engine}`: {place}");
            Problem::new(Code::Busy, words)
        };
        if let Some(claim) = &container.engine_claim {
            let (why, theirs) = (&claim.reason, &claim.container);
            let words = format!(
                "the runner of container `{}` claims to run in the engine container `{theirs}`, but this is unverified: \
                 {why}; make sure that managers can read the runner's data directory there, or use the engine's own tools",
                container.name
            );
            return Err(Problem::new(Code::Busy, words));
        }
        match &container.engine {
            Some(place) if place.engine == self.engine.id => {
                Ok((container.name.clone(), place.container.clone()))
            }
            Some(place) => {
                let other = state.engine(place.engine);
                let other = other.map_or_else(|| place.engine.to_string(), |other| other.name.to_string());
                Err(elsewhere(format!("it is on `{other}`")))
            }
            None => Err(elsewhere("it is not on any watched engine".into())),
        }
    }

    fn answer<T: Serialize>(&self, status: StatusCode, value: &T) -> Response {
        context::json(status, self.view.state.revision(), value)
    }

    fn changed(&self, what: &'static str, network: String, container: Option<Name>) -> Response {
        let (engine, token) = (&self.engine.name, &self.call.caller.token);
        tracing::info!(%token, %engine, network, container = container.as_deref(), what, "a network was changed");
        let engine = engine.clone();
        let status = if what == "created" {
            StatusCode::CREATED
        } else {
            StatusCode::OK
        };
        self.answer(
            status,
            &NetworkChanged {
                engine,
                network,
                container,
            },
        )
    }
}

/// List an engine's networks
///
/// Sorted by name. Each network lists the registered containers that are connected to it.
#[utoipa::path(get, path = "/api/v1/engines/{name}/networks", tag = "engines",
    operation_id = "networks.list",
    params(
        ("name" = Name, Path, description = "the engine's name or id"),
        Fresh,
    ),
    responses(
        (status = 200, body = List<NetworkView>),
        (status = 404, description = "`not_found`: there is no such engine"),
        (status = 502, description = "`engine_unreachable`: this manager cannot reach the engine; `engine_failed`: the engine \
            failed or sent an invalid response"),
    ))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let asked = NetworkCall::of(&app, request, Action::Read, READ).await?;
    let endpoint = asked.endpoint(&app);
    let respond = move |networks| listing(&asked, networks);
    Ok(app.engines().with_networks(endpoint, respond).await?)
}

fn listing(asked: &NetworkCall, networks: Vec<EngineNetwork>) -> Response {
    let mut on = BTreeMap::<_, Vec<_>>::new();
    for container in asked.view.state.containers(None) {
        let place = container.engine.as_ref();
        if place.is_some_and(|place| place.engine == asked.engine.id) {
            for network in container.networks.iter() {
                on.entry(network).or_default().push(container.name.clone());
            }
        }
    }
    // If networks share a name, only the first lists the containers, because an engine may report thousands.
    let items = networks.into_iter().map(|network| NetworkView {
        containers: on.remove(network.name.as_str()).unwrap_or_default(),
        id: network.id,
        name: network.name,
        driver: network.driver,
        scope: network.scope,
        internal: network.internal,
        labels: network.labels,
        labels_left_out: network.labels_left_out,
    });
    let list = List {
        items: items.collect(),
        next: None,
        revision: asked.view.state.revision(),
    };
    asked.view.json(&list)
}

/// Create a network on an engine
#[utoipa::path(post, path = "/api/v1/engines/{name}/networks", tag = "engines",
    operation_id = "networks.create",
    params(("name" = Name, Path, description = "the engine's name or id")),
    request_body = NetworkRequest,
    responses(
        (status = 201, body = NetworkChanged),
        (status = 404, description = "`not_found`: there is no such engine"),
        (status = 409, description = "`already_exists`: the engine has a network with this name; `busy`: the engine rejected \
            the request"),
        (status = 502, description = "`engine_unreachable`: this manager cannot reach the engine; `engine_failed`: the engine \
            failed or sent an invalid response"),
        (status = 504, description = "`outcome_unknown`: the engine did not respond, as can happen while it searches for a \
            missing driver; list the networks to check"),
    ))]
pub(crate) async fn create(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut asked = NetworkCall::change(&app, request).await?;
    let wanted: NetworkRequest = asked.body().await?;
    let name = wanted.name.to_string();
    let new = NewNetwork {
        name: wanted.name,
        driver: wanted.driver,
        internal: wanted.internal,
        labels: wanted.labels,
    };
    asked.note(&app, "networks.create", &name).await?;
    app.engines().create_network(asked.endpoint(&app), new).await?;
    Ok(asked.changed("created", name, None))
}

/// Remove a network from an engine
///
/// No running container may be connected to the network.
#[utoipa::path(delete, path = "/api/v1/engines/{name}/networks/{network}", tag = "engines",
    operation_id = "networks.remove",
    params(
        ("name" = Name, Path, description = "the engine's name or id"),
        ("network" = NetworkName, Path, description = "the network's name, or its id on the engine"),
    ),
    responses(
        (status = 200, body = NetworkChanged),
        (status = 404, description = "`not_found`: there is no such engine or network"),
        (status = 409, description = "`busy`: containers are connected to the network, or it is one of the engine's \
            predefined networks"),
        (status = 502, description = "`engine_unreachable`: this manager cannot reach the engine; `engine_failed`: the engine \
            failed or sent an invalid response"),
        (status = 504, description = "`outcome_unknown`: the engine did not respond; list the networks to check"),
    ))]
pub(crate) async fn remove(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let asked = NetworkCall::change(&app, request).await?;
    let network = asked.network()?;
    let name = network.to_string();
    asked.note(&app, "networks.remove", &name).await?;
    app.engines()
        .remove_network(asked.endpoint(&app), network)
        .await?;
    Ok(asked.changed("removed", name, None))
}

/// Connect a container to a network
///
/// The network must be on the container's engine. Other containers on the network can then reach the container by name.
#[utoipa::path(post, path = "/api/v1/engines/{name}/networks/{network}/connect", tag = "engines",
    operation_id = "networks.connect",
    params(
        ("name" = Name, Path, description = "the engine's name or id"),
        ("network" = NetworkName, Path, description = "the network's name, or its id on the engine"),
    ),
    request_body = NetworkConnect,
    responses(
        (status = 200, body = NetworkChanged),
        (status = 404, description = "`not_found`: there is no such engine, network or container"),
        (status = 409, description = "`already_exists`: the container is already connected; `busy`: the container is on \
            another engine, or the engine rejected the request"),
        (status = 502, description = "`engine_unreachable`: this manager cannot reach the engine; `engine_failed`: the engine \
            failed or sent an invalid response"),
        (status = 504, description = "`outcome_unknown`: the engine did not respond; check the container's networks"),
    ))]
pub(super) async fn connect(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut asked = NetworkCall::change(&app, request).await?;
    let network = asked.network()?;
    let wanted: NetworkConnect = asked.body().await?;
    let (longest, most) = ALIASES;
    let fits = |alias: &String| {
        let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
        (1..=longest).contains(&alias.len()) && alias.bytes().all(plain)
    };
    if wanted.aliases.len() > most || !wanted.aliases.iter().all(fits) {
        let rule = format!(
            "`aliases` must be at most {most} names, each 1 to {longest} characters from A-Z, a-z, 0-9, `.`, `_` and `-`"
        );
        return Err(Problem::new(Code::InvalidField, rule));
    }
    let (container, theirs) = asked.container(&wanted.container)?;
    let (name, at) = (network.to_string(), asked.endpoint(&app));
    let object = format!("{name}/{container}");
    asked.note(&app, "networks.connect", &object).await?;
    app.engines()
        .connect_network(at, network, theirs, wanted.aliases)
        .await?;
    Ok(asked.changed("connected", name, Some(container)))
}

/// Disconnect a container from a network
///
/// A runner that reaches the managers only through this network loses its connection.
#[utoipa::path(post, path = "/api/v1/engines/{name}/networks/{network}/disconnect", tag = "engines",
    operation_id = "networks.disconnect",
    params(
        ("name" = Name, Path, description = "the engine's name or id"),
        ("network" = NetworkName, Path, description = "the network's name, or its id on the engine"),
    ),
    request_body = NetworkDisconnect,
    responses(
        (status = 200, body = NetworkChanged),
        (status = 404, description = "`not_found`: there is no such engine, network or container"),
        (status = 409, description = "`busy`: the container is on another engine, or the engine rejected the request"),
        (status = 502, description = "`engine_unreachable`: this manager cannot reach the engine; `engine_failed`: the engine \
            failed or sent an invalid response"),
        (status = 504, description = "`outcome_unknown`: the engine did not respond; check the container's networks"),
    ))]
pub(super) async fn disconnect(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut asked = NetworkCall::change(&app, request).await?;
    let network = asked.network()?;
    let wanted: NetworkDisconnect = asked.body().await?;
    let (container, theirs) = asked.container(&wanted.container)?;
    let (name, at) = (network.to_string(), asked.endpoint(&app));
    let object = format!("{name}/{container}");
    asked.note(&app, "networks.disconnect", &object).await?;
    app.engines()
        .disconnect_network(at, network, theirs, wanted.force)
        .await?;
    Ok(asked.changed("disconnected", name, Some(container)))
}
