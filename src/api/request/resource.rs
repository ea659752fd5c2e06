//! What resources have in common: listed in pages, made under a fresh id, read and changed by name.
//!
//! A resource says what it is ([`Resource`], [`Named`]); its handlers say what is special about them and
//! leave the rest to the functions here.

use std::{fmt::Display, str::FromStr, sync::Arc};

use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    context::{Origin, RequestContext},
    freshness::{LIST, READ},
    names::{absent, fresh_id},
    read::View,
    write::Accepted,
};
use crate::{
    App,
    access::auth::Caller,
    api_types::{Changed, Created},
    command::{Command, Outcome, Precondition},
    http::{Problem, params::Paging, precondition},
    model::{Name, ObjectKind, Revision, Scope},
    security::Action,
    state::State,
};

/// A kind of object that has an id, is listed and is made through the API.
pub(crate) trait Resource: Sized + 'static {
    /// Its id.
    type Id: Copy + Display;
    /// What lists are in the order of, and go on after.
    type Key: Display + FromStr;
    /// What is shown of it.
    type View: Serialize;

    /// What who reads it must be allowed to do.
    const READ: Action = Action::Read;
    /// What who changes it must be allowed to do.
    const WRITE: Action = Action::Write;
    /// The query parameters of its list.
    const LIST: &'static [&'static str] = LIST;
    /// Whether a token that is limited to namespaces may read it. [`Self::is_in`] and [`Self::reduce`] decide what it sees.
    const SCOPED_READS: bool = false;
    /// Whether such a token may propose changes of it, which apply then authorizes.
    const SCOPED_WRITES: bool = false;

    /// The id with this number.
    fn id(number: u64) -> Self::Id;
    /// The id that a command made.
    fn made(outcome: &Outcome) -> Option<Self::Id>;
    /// All of them, from after `after` on.
    fn all(state: &State, after: Option<Self::Key>) -> impl Iterator<Item = &Arc<Self>>;

    /// Those that a list shows to a scope, from after `after` on.
    fn all_in<'a>(
        state: &'a State,
        scope: &'a Scope,
        after: Option<Self::Key>,
    ) -> impl Iterator<Item = &'a Arc<Self>> {
        Self::all(state, after).filter(move |one| one.is_in(state, scope))
    }

    /// Whether it exists for a scope.
    fn is_in(&self, _state: &State, scope: &Scope) -> bool {
        scope.is_cluster()
    }

    /// Removes what a view would reveal about other namespaces. It is not called for the whole cluster.
    fn reduce(_view: &mut Self::View, _state: &State, _scope: &Scope) {}
    /// What its list is in the order of.
    fn key(&self) -> Self::Key;
    /// The value of one of its labels, for which a selector may ask.
    fn label(&self, _key: &str) -> Option<&str> {
        None
    }
    /// What is shown of it.
    fn view(&self, state: &State) -> Self::View;
    /// Adds to the views of one answer what is found out only when they are read.
    fn completer(_state: &State) -> impl FnMut(&mut Self::View) {
        |_| {}
    }
    /// What is shown of it where it stands alone in an answer.
    fn whole_view(&self, state: &State) -> Self::View {
        let mut view = self.view(state);
        Self::completer(state)(&mut view);
        view
    }
    /// Hides what only those see who may change it.
    fn veil(_view: &mut Self::View) {}
}

/// A resource that people call by name.
pub(crate) trait Named: Resource {
    /// What it is called in problems.
    const KIND: ObjectKind;
    /// What stands before its name in a path.
    const AT: &'static str;

    /// By name or id.
    fn find(state: &State, name: &Name) -> Option<Self::Id>;
    /// By id.
    fn of(state: &State, id: Self::Id) -> Option<&Arc<Self>>;
    /// Its version.
    fn version(&self) -> Revision;
    /// What a change may demand of it.
    ///
    /// # Errors
    /// `invalid_precondition`.
    fn condition(headers: &HeaderMap) -> Result<Precondition, Problem> {
        precondition::for_change(headers)
    }
}

/// Answers with a page of a list.
///
/// # Errors
/// Whatever is wrong with the request, or keeps it from being answered.
pub(crate) async fn list<R: Resource>(app: &App, request: Request) -> Result<Response, Problem> {
    let call = app.admit_with(request, R::READ, R::SCOPED_READS).await?;
    let params = call.params(R::LIST)?;
    let paging = Paging::of(&params)?;
    let after = paging.after::<R::Key>()?;
    let view = app.view(&params).await?;
    Ok(page::<R>(&view, &paging, after, &call.caller))
}

/// A page of a list out of a state, as the caller may see it.
pub(crate) fn page<R: Resource>(
    view: &View,
    paging: &Paging,
    after: Option<R::Key>,
    caller: &Caller,
) -> Response {
    let mut complete = R::completer(&view.state);
    view.list(
        paging,
        R::all_in(&view.state, &view.scope, after),
        R::label,
        |object| object.key().to_string(),
        |object| {
            let mut shown = object.view(&view.state);
            complete(&mut shown);
            shown_in::<R>(&view.state, caller, shown)
        },
    )
}

/// The view of a single object, as the caller may see it.
pub(super) fn shown_whole<R: Resource>(view: &View, caller: &Caller, object: &R) -> R::View {
    shown_in::<R>(&view.state, caller, object.whole_view(&view.state))
}

/// Applies the caller's scope and role to a view.
fn shown_in<R: Resource>(state: &State, caller: &Caller, mut view: R::View) -> R::View {
    if !caller.scope.is_cluster() {
        R::reduce(&mut view, state, &caller.scope);
    }
    shown_to::<R>(caller, view)
}

/// Applies the caller's role to a view.
pub(super) fn shown_to<R: Resource>(caller: &Caller, mut view: R::View) -> R::View {
    if !caller.role.allows(R::WRITE) {
        R::veil(&mut view);
    }
    view
}

/// The object with this name or id, if it is in the scope.
pub(crate) fn find_in<'a, R: Named>(
    state: &'a State,
    scope: &Scope,
    name: &Name,
) -> Option<(R::Id, &'a Arc<R>)> {
    let id = R::find(state, name)?;
    let object = R::of(state, id).filter(|object| object.is_in(state, scope))?;
    Some((id, object))
}

/// Finds the object that a path names. One outside the view's scope is not found.
///
/// # Errors
/// `not_found`.
pub(crate) fn named<'a, R: Named>(view: &'a View, name: &Name) -> Result<&'a Arc<R>, Problem> {
    let found = find_in::<R>(&view.state, &view.scope, name).map(|(_, object)| object);
    found.ok_or_else(|| absent(R::KIND, name))
}

/// Answers with the object that the path names.
///
/// # Errors
/// Whatever is wrong with the request, or keeps it from being answered.
pub(crate) async fn get<R: Named>(app: &App, request: Request) -> Result<Response, Problem> {
    let call = app.admit_with(request, R::READ, R::SCOPED_READS).await?;
    let (name, params): (Name, _) = (call.name_in(R::AT)?, call.params(READ)?);
    let (unless, view) = (precondition::for_read(call.headers())?, app.view(&params).await?);
    let object = named::<R>(&view, &name)?;
    let shown = shown_whole::<R>(&view, &call.caller, object);
    Ok(view.object(&unless, object.version(), &shown))
}

/// Makes an object under a fresh id, of what the body asks for. `command` also gives what the answer needs
/// of that. A repeat gives the first request's id, not the one just made.
///
/// # Errors
/// Whatever is wrong with the request, or kept it from being decided.
pub(crate) async fn make<R: Resource, T: DeserializeOwned, K>(
    app: &App,
    request: Request,
    command: impl FnOnce(T, R::Id) -> Result<(K, Command), Problem>,
) -> Result<(Accepted, R::Id, K), Problem> {
    let call = app.admit_with(request, R::WRITE, R::SCOPED_WRITES).await?;
    make_admitted::<R, T, K>(app, call, command).await
}

/// As [`make`], for a request that the handler has admitted itself.
///
/// # Errors
/// As [`make`].
pub(crate) async fn make_admitted<R: Resource, T: DeserializeOwned, K>(
    app: &App,
    mut call: RequestContext,
    command: impl FnOnce(T, R::Id) -> Result<(K, Command), Problem>,
) -> Result<(Accepted, R::Id, K), Problem> {
    call.params(&[])?;
    precondition::none(call.headers())?;
    let (asked, body) = call.json::<T>().await?;
    let origin = call.origin(&body)?;
    let (kept, command) = command(asked, R::id(fresh_id()))?;
    let accepted = app.write(origin, command, |_| None).await?;
    match R::made(&accepted.outcome) {
        Some(id) => Ok((accepted, id, kept)),
        None => Err(accepted.unexpected()),
    }
}

/// As [`make`], with the usual answer.
///
/// # Errors
/// As [`make`].
pub(crate) async fn create<R: Resource, T: DeserializeOwned>(
    app: &App,
    request: Request,
    command: impl FnOnce(T, R::Id) -> Result<(Name, Command), Problem>,
) -> Result<Response, Problem> {
    let (accepted, id, name) = make::<R, T, Name>(app, request, command).await?;
    let (id, version) = (id.to_string(), accepted.revision);
    Ok(accepted.object(StatusCode::CREATED, &Created { id, name, version }))
}

/// Changes or removes the object that the path names, and answers with `status`.
///
/// # Errors
/// Whatever is wrong with the request, or kept it from being decided.
pub(crate) async fn change<R: Named>(
    app: &App,
    request: Request,
    status: StatusCode,
    command: impl FnOnce(R::Id, Precondition) -> Command,
) -> Result<Response, Problem> {
    let mut call = app.admit_with(request, R::WRITE, R::SCOPED_WRITES).await?;
    let (name, condition) = to_change::<R>(&call)?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    changed::<R>(app, origin, &name, status, |id| command(id, condition)).await
}

/// As [`change`], with what the body asks for: JSON, or nothing for what goes without saying.
///
/// # Errors
/// As [`change`].
pub(crate) async fn change_to<R: Named, T: DeserializeOwned + Default>(
    app: &App,
    request: Request,
    status: StatusCode,
    command: impl FnOnce(R::Id, Precondition, T) -> Command,
) -> Result<Response, Problem> {
    let mut call = app.admit_with(request, R::WRITE, R::SCOPED_WRITES).await?;
    let (name, condition) = to_change::<R>(&call)?;
    let (asked, body) = call.json_or_default::<T>().await?;
    let origin = call.origin(&body)?;
    changed::<R>(app, origin, &name, status, |id| command(id, condition, asked)).await
}

/// As [`change`], with what is to be there from now on: without a body nothing is changed.
///
/// # Errors
/// As [`change`].
pub(crate) async fn replace<R: Named, T: DeserializeOwned>(
    app: &App,
    request: Request,
    status: StatusCode,
    command: impl FnOnce(R::Id, Precondition, T) -> Command,
) -> Result<Response, Problem> {
    let mut call = app.admit_with(request, R::WRITE, R::SCOPED_WRITES).await?;
    let (name, condition) = to_change::<R>(&call)?;
    let (asked, body) = call.json::<T>().await?;
    let origin = call.origin(&body)?;
    changed::<R>(app, origin, &name, status, |id| command(id, condition, asked)).await
}

/// The object that a change is about, and what it demands of it.
pub(crate) fn to_change<R: Named>(call: &RequestContext) -> Result<(Name, Precondition), Problem> {
    let name = call.name_in(R::AT)?;
    call.params(&[])?;
    Ok((name, R::condition(call.headers())?))
}

/// Proposes a change of the object with a name, and answers with `status`.
pub(crate) async fn changed<R: Named>(
    app: &App,
    origin: Origin,
    name: &Name,
    status: StatusCode,
    command: impl FnOnce(R::Id) -> Command,
) -> Result<Response, Problem> {
    let nobody = R::id(0);
    let scope = origin.by.scope().cloned().unwrap_or_default();
    let find = |state: &State| find_in::<R>(state, &scope, name).map(|(id, _)| id);
    let id = app
        .resolve(R::KIND, name, origin.key.is_some(), nobody, find)
        .await?;
    let accepted = app
        .write(origin, command(id), |state| current::<R>(state, id))
        .await
        .map_err(|problem| problem.naming(R::KIND, name))?;
    let revision = accepted.revision;
    Ok(accepted.json(status, &Changed { revision }))
}

/// The object as a failed precondition shows it.
pub(crate) fn current<R: Named>(state: &State, id: R::Id) -> Option<(Revision, Value)> {
    let object = R::of(state, id)?;
    let shown = serde_json::to_value(object.whole_view(state)).ok()?;
    Some((object.version(), shown))
}
