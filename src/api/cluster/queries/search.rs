//! `/api/v1/search`: finds objects of any kind by name or id.

use std::borrow::Cow;

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::{
    digests::{AgentDigest, Digests},
    filters::{AnyOf, TextFilter, number},
    ranking::{Window, json_name},
};
use crate::{
    App, Routes,
    api_types::{SearchKind, SearchMatch, SearchResults},
    consensus::Status,
    http::{Problem, params::refused},
    model::{Container, Engine, ManagerId, Migration, Name, Pool, Scope, Token, hub::MailboxId},
    openapi::parameters::{Fresh, InNamespace, SearchKinds},
    security::Action,
    state, views,
};

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: search)
}

/// Search for objects
///
/// Finds objects by part of their name or the start of their id, and managers also by their API address. Exact matches come
/// first, then names that start with the text, names with a word that starts with it, and other names. Only admins find
/// tokens. Values are never searched. In namespaces, only agents, configs, secrets, inboxes and migrations are found.
#[utoipa::path(get, path = "/api/v1/search", tag = "cluster",
    operation_id = "cluster.search",
    params(
        ("q" = String, Query, description = "the text to look for, ignoring case; empty text finds nothing", max_length = 128),
        SearchKinds,
        ("limit" = Option<u32>, Query, description = "the maximum number of matches; defaults to 20", minimum = 1, maximum = 100),
        InNamespace, Fresh,
    ),
    responses((status = 200, body = SearchResults)))]
pub(super) async fn search(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(&["consistency", "min_revision", "q", "kind", "limit", "namespace"])?;
    if params.get("q").is_none() {
        return Err(refused(
            "`q` is missing: set it to part of a name, or to an id".into(),
        ));
    }
    let query = Search {
        text: TextFilter::of(&params)?,
        kinds: AnyOf::of(&params, "kind")?,
        limit: number(&params, "limit", 1..=100, 20)?,
        is_admin: call.caller.role.allows(Action::Admin),
        scope: params.scope().clone(),
    };
    let view = app.view(&params).await?;
    let status = app.consensus().status();
    let scanner = app.scanner();
    scanner
        .respond(view, move |state, digests| query.run(state, digests, &status))
        .await
}

struct Search {
    text: TextFilter,
    kinds: AnyOf<SearchKind>,
    limit: usize,
    is_admin: bool,
    scope: Scope,
}

/// How well an object matches, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Quality {
    Exact,
    Prefix,
    Word,
    Anywhere,
    /// A migration that matches by the name of its agent. An agent can have many, which must not displace other objects.
    Indirect,
}

impl Search {
    fn run(&self, state: &state::State, digests: &Digests, status: &Status) -> SearchResults {
        let visible = |kind| self.kinds.accepts(&kind) && (self.is_admin || kind != SearchKind::Token);
        let candidates = objects(state, &self.scope, digests, status).filter(|object| visible(object.kind()));
        let matches = candidates.enumerate().filter_map(|(position, object)| {
            let name = object.name();
            let quality = self.quality(object, &name)?;
            Some(((quality, name.len(), name, position), object))
        });
        let matches: Vec<_> = if self.text.is_empty() {
            Vec::new()
        } else {
            matches.collect()
        };
        let total = matches.len();
        let best = Window::first(self.limit).select(matches, |a, b| a.0.cmp(&b.0));
        SearchResults {
            revision: state.revision(),
            total,
            items: best.iter().map(|(_, object)| object.describe(state)).collect(),
        }
    }

    fn quality(&self, object: Object<'_>, name: &str) -> Option<Quality> {
        let by_id = object.id().filter(|id| self.text.starts_id(id)).map(|id| {
            if id.to_string() == self.text.as_str() {
                Quality::Exact
            } else {
                Quality::Prefix
            }
        });
        let by_name = name_quality(name, self.text.as_str());
        let by_name = match object {
            Object::Migration(_) => by_name.map(|_| Quality::Indirect),
            Object::Manager(_, api) => by_name.or(self.text.is_in(api).then_some(Quality::Anywhere)),
            _ => by_name,
        };
        by_id.into_iter().chain(by_name).min()
    }
}

fn name_quality(name: &str, text: &str) -> Option<Quality> {
    if !name.contains(text) {
        return None;
    }
    let starts_word = |(at, _): (usize, &str)| name[..at].ends_with(['-', '_', '.', '/', ' ']);
    Some(if name == text {
        Quality::Exact
    } else if name.starts_with(text) {
        Quality::Prefix
    } else if name.match_indices(text).any(starts_word) {
        Quality::Word
    } else {
        Quality::Anywhere
    })
}

/// All searchable objects in a scope, in the order of [`SearchKind`].
fn objects<'a>(
    state: &'a state::State,
    scope: &'a Scope,
    digests: &'a Digests,
    status: &'a Status,
) -> impl Iterator<Item = Object<'a>> {
    // No name sorts before `0`, and inboxes are the last mailboxes.
    let first_inbox = "0".parse().map_or(MailboxId::FIRST, MailboxId::Inbox);
    let inboxes = state
        .mailboxes_in(scope, first_inbox)
        .filter_map(|(id, _)| match id {
            MailboxId::Inbox(name) => Some(Object::Named(SearchKind::Inbox, name)),
            _ => None,
        });
    let managers = status.managers.values();
    // Namespaces own none of these.
    let hosts = scope.is_cluster().then(|| {
        (state.containers(None).map(|one| Object::Container(one)))
            .chain(state.engines().map(|one| Object::Engine(one)))
            .chain(state.pools().map(|one| Object::Pool(one)))
    });
    let members = scope.is_cluster().then(|| {
        (managers.map(|one| Object::Manager(&one.id, &one.info.api)))
            .chain(state.tokens().map(|one| Object::Token(one)))
    });
    (digests.agents_in(state, scope).map(Object::Agent))
        .chain(hosts.into_iter().flatten())
        .chain(
            state
                .configs_in(scope, None)
                .map(|one| Object::Named(SearchKind::Config, &one.name)),
        )
        .chain(
            state
                .secrets_in(scope, None)
                .map(|one| Object::Named(SearchKind::Secret, &one.name)),
        )
        .chain(inboxes)
        .chain(members.into_iter().flatten())
        .chain(state.migrations_in(scope, None).map(|one| Object::Migration(one)))
}

#[derive(Clone, Copy)]
enum Object<'a> {
    Agent(&'a AgentDigest),
    Container(&'a Container),
    Engine(&'a Engine),
    Pool(&'a Pool),
    /// An object without an id or a state.
    Named(SearchKind, &'a Name),
    /// A manager and its API address.
    Manager(&'a ManagerId, &'a str),
    Token(&'a Token),
    Migration(&'a Migration),
}

impl<'a> Object<'a> {
    fn kind(self) -> SearchKind {
        match self {
            Self::Agent(_) => SearchKind::Agent,
            Self::Container(_) => SearchKind::Container,
            Self::Engine(_) => SearchKind::Engine,
            Self::Pool(_) => SearchKind::Pool,
            Self::Named(kind, _) => kind,
            Self::Manager(..) => SearchKind::Manager,
            Self::Token(_) => SearchKind::Token,
            Self::Migration(_) => SearchKind::Migration,
        }
    }

    fn name(self) -> Cow<'a, str> {
        match self {
            Self::Agent(digest) => digest.name.as_str().into(),
            Self::Container(container) => container.name.as_str().into(),
            Self::Engine(engine) => engine.name.as_str().into(),
            Self::Pool(pool) => pool.spec.name.as_str().into(),
            Self::Named(_, name) => name.as_str().into(),
            Self::Manager(id, _) => format!("manager {id}").into(),
            Self::Token(token) => token.name.as_str().into(),
            Self::Migration(one) => format!("{}/{}", one.agent, one.replica.ordinal).into(),
        }
    }

    fn id(self) -> Option<&'a dyn std::fmt::Display> {
        match self {
            Self::Agent(digest) => Some(&digest.agent.id),
            Self::Container(container) => Some(&container.id),
            Self::Engine(engine) => Some(&engine.id),
            Self::Pool(pool) => Some(&pool.id),
            Self::Named(..) => None,
            Self::Manager(id, _) => Some(id),
            Self::Token(token) => Some(&token.id),
            Self::Migration(migration) => Some(&migration.id),
        }
    }

    fn describe(self, state: &state::State) -> SearchMatch {
        SearchMatch {
            kind: self.kind(),
            name: self.name().into_owned(),
            id: self.id().map(|id| id.to_string()),
            state: match self {
                Self::Agent(digest) => Some(json_name(digest.state)),
                Self::Container(container) => Some(json_name(container.state)),
                Self::Engine(engine) => Some(json_name(engine.state)),
                Self::Pool(pool) => Some(json_name(views::pool(pool, state).state)),
                Self::Migration(migration) => Some(json_name(migration.step)),
                Self::Named(..) | Self::Manager(..) | Self::Token(_) => None,
            },
        }
    }
}
