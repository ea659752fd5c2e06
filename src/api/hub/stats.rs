//! The `/api/v1/hub/mailboxes`, `topics` and `stats` endpoints, which report pending messages and subscriptions.
//!
//! The responses contain no payloads, so viewers may read them.

use std::str::FromStr;

use axum::{
    extract::{Request, State},
    response::Response,
};

use crate::{
    App, Routes,
    access::auth::clock,
    api_types::{HubStats, List, MailboxView, TopicView},
    http::{
        Problem,
        params::{Paging, write_continue},
    },
    model::{
        Name, Scope,
        hub::{MailboxId, TopicPattern},
    },
    openapi::parameters::{Fresh, InNamespace, OfOwner, Paged},
    request::freshness::{NAMESPACED_LIST, READ},
    security::Action,
    state, views,
};

/// The parameters of a list that may be of one agent or inbox.
pub(super) const OF_OWNER: &[&str] = &[
    "consistency",
    "min_revision",
    "limit",
    "continue",
    "name",
    "namespace",
];

/// The subscribers that are named of one pattern.
const NAMED: usize = 100;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: mailboxes, topics, stats)
}

/// The last mailbox of a page. Its address would not do: its agent may be gone by the next page.
struct Last(MailboxId);

impl FromStr for Last {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text).map(Self)
    }
}

/// The mailboxes behind `after`, and no more than `most`: all, or those of the agent and the inbox with a name.
fn mailbox_ids(
    state: &state::State,
    scope: &Scope,
    name: Option<Name>,
    after: Option<MailboxId>,
    most: usize,
) -> Vec<MailboxId> {
    let is_later = |id: &MailboxId| after.as_ref().is_none_or(|after| id > after);
    let Some(name) = name else {
        let all = state.mailboxes_in(scope, after.clone().unwrap_or(MailboxId::FIRST));
        return all
            .map(|(id, _)| id.clone())
            .filter(is_later)
            .take(most)
            .collect();
    };
    let of_agent = state
        .find_agent_in(scope, &name)
        .into_iter()
        .flat_map(|agent| state.mailboxes_of(agent.id));
    let is_own = scope.covers(&name);
    let inbox = Some(MailboxId::Inbox(name)).filter(|id| is_own && state.mailbox(id).is_some());
    of_agent
        .map(|(id, _)| id.clone())
        .chain(inbox)
        .filter(is_later)
        .take(most)
        .collect()
}

/// List mailboxes
///
/// Agent mailboxes come first, then replica mailboxes, then inboxes. An agent's mailbox is created with its first message or
/// subscription.
#[utoipa::path(get, path = "/api/v1/hub/mailboxes", tag = "hub",
    operation_id = "mailboxes.list",
    params(OfOwner, InNamespace, Fresh, Paged),
    responses((status = 200, body = List<MailboxView>)))]
pub(super) async fn mailboxes(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let params = app.admit_scoped(request, Action::Read).await?.params(OF_OWNER)?;
    let (paging, name) = (Paging::of(&params)?, params.parse("name", "a name")?);
    let after = paging.after::<Last>()?.map(|Last(id)| id);
    let view = app.view(&params).await?;
    let (state, now) = (&*view.state, clock());
    // One more than is shown tells whether there is another page.
    let mut ids = mailbox_ids(state, &view.scope, name, after, paging.limit + 1);
    let more = ids.len() > paging.limit;
    ids.truncate(paging.limit);
    let last = ids
        .last()
        .filter(|_| more)
        .and_then(|id| serde_json::to_string(id).ok());
    let shown = ids
        .iter()
        .filter_map(|id| views::mailbox(id, state.mailbox(id)?, state, now));
    Ok(view.json(&List {
        items: shown.collect(),
        next: last.map(|last| write_continue(&last)),
        revision: state.revision(),
    }))
}

/// List subscribed topics
///
/// Shows each topic pattern with the agents and inboxes that subscribe to it. Watchers are not included.
#[utoipa::path(get, path = "/api/v1/hub/topics", tag = "hub",
    operation_id = "topics.list",
    params(InNamespace, Fresh, Paged),
    responses((status = 200, body = List<TopicView>)))]
pub(crate) async fn topics(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let params = app
        .admit_scoped(request, Action::Read)
        .await?
        .params(NAMESPACED_LIST)?;
    let paging = Paging::of(&params)?;
    let after = paging.after::<TopicPattern>()?;
    let view = app.view(&params).await?;
    let (mut items, mut next) = (Vec::<TopicView>::new(), None);
    for (pattern, id) in view.state.subscriptions_in(&view.scope, after.as_ref()) {
        if items.last().is_none_or(|last| last.pattern.as_str() != pattern) {
            if items.len() == paging.limit {
                next = items.last().map(|last| write_continue(last.pattern.as_str()));
                break;
            }
            let Ok(pattern) = pattern.parse() else { continue };
            let (count, subscribers) = (0, Vec::new());
            items.push(TopicView {
                pattern,
                count,
                subscribers,
            });
        }
        if let Some(topic) = items.last_mut() {
            topic.count += 1;
            if topic.subscribers.len() < NAMED {
                topic.subscribers.extend(view.state.address_of(id));
            }
        }
    }
    let revision = view.state.revision();
    Ok(view.json(&List {
        items,
        next,
        revision,
    }))
}

/// Get hub statistics
///
/// Shows what the hub currently stores across the cluster, and message counts by outcome. A token that is limited to
/// namespaces gets the totals of their mailboxes.
#[utoipa::path(get, path = "/api/v1/hub/stats", tag = "hub",
    operation_id = "hub.stats",
    params(Fresh),
    responses((status = 200, body = HubStats)))]
pub(crate) async fn stats(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let params = app.admit_scoped(request, Action::Read).await?.params(READ)?;
    let view = app.view(&params).await?;
    if view.scope.is_cluster() {
        return Ok(view.json(&views::hub_stats(&view.state)));
    }
    let scan = move || view.json(&views::hub_stats_within(&view.state, &view.scope));
    app.scanner().run(scan).await
}
