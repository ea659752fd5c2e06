//! `/api/v1/pools`. Whoever changes one starts any image on an engine, on any of its networks: that is for admins.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{Changed, Created, HIDDEN, List, PoolState, PoolView, mark_admin_advice},
    command::{Command, Outcome, PoolCommand},
    http::Problem,
    model::{HostInfo, Name, ObjectKind, Pool, PoolId, PoolSpec, Revision, Scope},
    openapi::parameters::{Expecting, Fresh, Keyed, Paged, UnlessKnown},
    request::resource::{self, Named, Resource},
    security::Action,
    state, views,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, create, get, update, delete)
}

impl Resource for Pool {
    type Id = PoolId;
    type Key = PoolId;
    type View = PoolView;

    const WRITE: Action = Action::Admin;
    const SCOPED_READS: bool = true;

    fn id(number: u64) -> PoolId {
        PoolId(number)
    }

    fn made(outcome: &Outcome) -> Option<PoolId> {
        match outcome {
            Outcome::PoolCreated(id) => Some(*id),
            _ => None,
        }
    }

    fn all(state: &state::State, after: Option<PoolId>) -> impl Iterator<Item = &Arc<Self>> {
        state.pools().filter(move |pool| Some(pool.id) > after)
    }

    fn all_in<'a>(
        state: &'a state::State,
        scope: &'a Scope,
        after: Option<PoolId>,
    ) -> impl Iterator<Item = &'a Arc<Self>> {
        let images = images_in(state, scope);
        Self::all(state, after).filter(move |pool| serves(&pool.spec, state, scope, &images))
    }

    fn is_in(&self, state: &state::State, scope: &Scope) -> bool {
        serves(&self.spec, state, scope, &images_in(state, scope))
    }

    fn reduce(view: &mut PoolView, _: &state::State, _: &Scope) {
        // The reason for growing or shrinking can name any agent.
        if view.state != PoolState::Failing {
            view.reason.clear();
        }
        mark_admin_advice(&mut view.reason);
        let spec = Arc::make_mut(&mut view.spec);
        spec.registry_secret = None;
        spec.volumes.clear();
        spec.env.clear();
        spec.command.truncate(1);
    }

    fn key(&self) -> PoolId {
        self.id
    }

    fn view(&self, state: &state::State) -> PoolView {
        views::pool(self, state)
    }

    fn veil(view: &mut PoolView) {
        let spec = Arc::make_mut(&mut view.spec);
        let values = spec.env.values_mut().chain(spec.command.iter_mut().skip(1));
        values.for_each(|value| HIDDEN.clone_into(value));
    }
}

/// The image keys of a scope's agents. The whole cluster needs none.
fn images_in(state: &state::State, scope: &Scope) -> BTreeSet<String> {
    if scope.is_cluster() {
        return BTreeSet::new();
    }
    let agents = state.agents_in(scope, None);
    agents.filter_map(|agent| agent.spec.image_key()).collect()
}

/// Whether a pool's containers can take agents of a scope that uses these `images`.
fn serves(pool: &PoolSpec, state: &state::State, scope: &Scope, images: &BTreeSet<String>) -> bool {
    if scope.is_cluster() {
        return true;
    }
    if pool.is_for_image() {
        return images.contains(&pool.image_key());
    }
    let mut own = scope
        .namespaces()
        .iter()
        .filter_map(|name| state.namespace(name.as_str()));
    own.any(|namespace| {
        let failing = namespace.spec.containers.failing(|key| pool.labels.get(key));
        // Only a container's runner can report these.
        failing.is_none_or(|term| HostInfo::decides(term) || term.starts_with("cap."))
    })
}

impl Named for Pool {
    const KIND: ObjectKind = ObjectKind::Pool;
    const AT: &'static str = "/api/v1/pools/";

    fn find(state: &state::State, name: &Name) -> Option<PoolId> {
        state.find_pool(name).map(|pool| pool.id)
    }

    fn of(state: &state::State, id: PoolId) -> Option<&Arc<Self>> {
        state.pool(id)
    }

    fn version(&self) -> Revision {
        self.version
    }
}

/// List pools
///
/// Sorted by id.
#[utoipa::path(get, path = "/api/v1/pools", tag = "pools",
    operation_id = "pools.list",
    params(Fresh, Paged),
    responses((status = 200, body = List<PoolView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::list::<Pool>(&app, request).await
}

/// Create a pool
///
/// The pool creates containers to reach its `min`, and for replicas that fit in no existing container but would fit in one of
/// the pool's.
#[utoipa::path(post, path = "/api/v1/pools", tag = "pools",
    operation_id = "pools.create",
    security(("token" = ["admin"])),
    params(Keyed),
    request_body = PoolSpec,
    responses(
        (status = 201, body = Created),
        (status = 409, description = "`already_exists`: the name is taken; `busy`: there is no such engine; `quota_exceeded`: \
            there are too many pools"),
        (status = 422, description = "`invalid_spec`: the pool spec is not valid"),
    ))]
pub(crate) async fn create(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::create::<Pool, Arc<PoolSpec>>(&app, request, |spec, id| {
        spec.check()?;
        Ok((spec.name.clone(), Command::Pool(PoolCommand::Create { id, spec })))
    })
    .await
}

/// Get a pool
#[utoipa::path(get, path = "/api/v1/pools/{name}", tag = "pools",
    operation_id = "pools.get",
    params(("name" = Name, Path, description = "name or id"), Fresh, UnlessKnown),
    responses(
        (status = 200, body = PoolView),
        (status = 304, description = "The version matches `If-None-Match`"),
        (status = 404, description = "`not_found`: there is no such pool"),
    ))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::get::<Pool>(&app, request).await
}

/// Update a pool's spec
///
/// Containers that the change affects are replaced one at a time: a new one is created, and an old one is then drained.
#[utoipa::path(put, path = "/api/v1/pools/{name}", tag = "pools",
    operation_id = "pools.update",
    security(("token" = ["admin"])),
    params(("name" = Name, Path, description = "name or id"), Expecting, Keyed),
    request_body = PoolSpec,
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such pool"),
        (status = 409, description = "`busy`: the pool is being deleted, the spec has a different name, Quorate \
            manages the pool for an image, or there is no such engine"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
        (status = 422, description = "`invalid_spec`: the pool spec is not valid"),
    ))]
pub(crate) async fn update(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Pool::WRITE).await?;
    let (name, condition) = resource::to_change::<Pool>(&call)?;
    let (spec, body) = call.json::<Arc<PoolSpec>>().await?;
    spec.check()?;
    let update = |id| Command::Pool(PoolCommand::Update { id, spec, condition });
    resource::changed::<Pool>(&app, call.origin(&body)?, &name, StatusCode::OK, update).await
}

/// Delete a pool
///
/// Its containers are drained for at most two minutes and removed; then the pool is removed.
#[utoipa::path(delete, path = "/api/v1/pools/{name}", tag = "pools",
    operation_id = "pools.delete",
    security(("token" = ["admin"])),
    params(("name" = Name, Path, description = "name or id"), Expecting, Keyed),
    responses(
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such pool"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let delete = |id, condition| Command::Pool(PoolCommand::Delete { id, condition });
    resource::change::<Pool>(&app, request, StatusCode::ACCEPTED, delete).await
}
