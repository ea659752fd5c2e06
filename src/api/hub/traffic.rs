//! `/api/v1/hub/traffic`: the busiest pairs of sender and destination, added up over all managers.
//!
//! The response contains no payloads, so viewers may read it.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    access::auth::Caller,
    api_types::{HubTraffic, TrafficEnd, TrafficEndKind, TrafficPair, TrafficVolume},
    http::{
        Problem,
        params::{Paging, Params, refused},
    },
    model::{ManagerId, hub::Address},
    openapi::parameters::Limited,
    peers::{ConnectionKind, Peers},
    request::context::json,
    security::Action,
};
use quorate_manager::hub::Hub;
use quorate_manager::hub::traffic::{
    Pair, TRAFFIC_MINUTES, TrafficQuery, TrafficReport, TrafficSource, Volume,
};

const DEFAULT_MINUTES: u64 = 5;
/// The maximum length of a filter, in characters. No name or topic is longer.
const MAX_FILTER: usize = 255;
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: traffic)
}

/// Starts responding to the traffic queries of other managers.
pub(crate) fn answer_peers(peers: &Peers, hub: &Arc<Hub>) {
    peers.answer(
        ConnectionKind::FORWARD,
        hub,
        |hub, _, query: TrafficQuery| async move { Ok(hub.traffic(&query)) },
    );
}

/// List the busiest senders and destinations
///
/// Shows the messages that the managers accepted in the last minutes, by sender and destination. Managers keep these counts in
/// memory, so a restart resets that manager's share. This call needs no quorum.
#[utoipa::path(get, path = "/api/v1/hub/traffic", tag = "hub",
    operation_id = "hub.traffic",
    params(
        ("minutes" = Option<u64>, Query, minimum = 1, maximum = 15,
            description = "the number of full minutes to include before the current one; defaults to 5"),
        ("name" = Option<String>, Query, max_length = 255,
            description = "only pairs whose sender or destination has exactly this name"),
        ("search" = Option<String>, Query, max_length = 255,
            description = "only pairs with a name that contains this text, ignoring case"),
        Limited,
    ),
    responses((status = 200, body = HubTraffic)))]
pub(crate) async fn traffic(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(&["minutes", "name", "search", "limit"])?;
    let (mut query, limit) = (query_of(&params)?, Paging::of(&params)?.limit);
    // A filter must not match a name that the caller cannot see, so a scoped token's filters are applied here.
    let is_scoped = !call.caller.scope.is_cluster();
    let filter = TrafficQuery {
        minutes: query.minutes,
        name: query.name.take_if(|_| is_scoped),
        search: query.search.take_if(|_| is_scoped),
    };
    let others = app.peers().ask_others(&query, PEER_TIMEOUT).await;
    let reports = others.answered.into_values().chain([app.hub().traffic(&query)]);
    let mut report = TrafficReport::merge(reports);
    if is_scoped {
        keep_own(&mut report, &call.caller, &filter);
    }
    let traffic = view(report, &call.caller, limit, others.unanswered);
    let revision = app.consensus().objects().revision();
    Ok(json(StatusCode::OK, revision, &traffic))
}

fn query_of(params: &Params) -> Result<TrafficQuery, Problem> {
    let expected = format!("a number from 1 to {TRAFFIC_MINUTES}");
    let minutes = params.parse("minutes", &expected)?.unwrap_or(DEFAULT_MINUTES);
    if !(1..=TRAFFIC_MINUTES).contains(&minutes) {
        return Err(refused(format!("`minutes={minutes}` is not {expected}")));
    }
    let filter = |name: &str| match params.get(name) {
        Some(text) if text.chars().count() > MAX_FILTER => Err(refused(format!(
            "`{name}` is longer than {MAX_FILTER} characters: shorten it"
        ))),
        text => Ok(text.filter(|text| !text.is_empty())),
    };
    Ok(TrafficQuery {
        minutes,
        name: filter("name")?.map(str::to_owned),
        search: filter("search")?.map(str::to_ascii_lowercase),
    })
}

/// Keeps the pairs that have an end in the caller's namespaces, and whose visible names match the filter.
fn keep_own(report: &mut TrafficReport, caller: &Caller, filter: &TrafficQuery) {
    (report.other, report.untracked) = (Volume::default(), Volume::default());
    report.pairs.retain(|(pair, _)| {
        let is_sender = matches!(&pair.from, TrafficSource::Agent(name) if caller.scope.covers(name));
        let (from, to) = ends(pair, caller);
        let names = || from.name.iter().chain(&to.name);
        let is_named = |wanted: &str| names().any(|name| name == wanted);
        let contains = |part: &str| names().any(|name| name.to_ascii_lowercase().contains(part));
        (is_sender || caller.scope.covers_address(&pair.to))
            && filter.name.as_deref().is_none_or(is_named)
            && filter.search.as_deref().is_none_or(contains)
    });
}

fn view(mut report: TrafficReport, caller: &Caller, limit: usize, unanswered: Vec<ManagerId>) -> HubTraffic {
    let (pairs, seconds) = (report.pairs.len() as u64, report.covered.as_secs().max(1));
    report.truncate(limit);
    let items = report.pairs.iter().map(|(pair, volume)| {
        let (from, to) = ends(pair, caller);
        TrafficPair {
            from,
            to,
            messages: volume.messages,
            bytes: volume.bytes,
            per_second: volume.messages as f64 / seconds as f64,
        }
    });
    let volume = |Volume { messages, bytes }| TrafficVolume { messages, bytes };
    HubTraffic {
        seconds,
        items: items.collect(),
        pairs,
        other: volume(report.other),
        untracked: volume(report.untracked),
        unanswered,
    }
}

/// The sender and the destination. One outside the caller's namespaces has no name.
fn ends(pair: &Pair, caller: &Caller) -> (TrafficEnd, TrafficEnd) {
    let sender = match pair.from {
        TrafficSource::Agent(_) => TrafficEndKind::Agent,
        TrafficSource::Operator(_) => TrafficEndKind::Operator,
        TrafficSource::Cluster => TrafficEndKind::Cluster,
        TrafficSource::Webhook => TrafficEndKind::Webhook,
    };
    let destination = match pair.to {
        Address::Agent(_) | Address::Replica(..) | Address::Key(..) => TrafficEndKind::Agent,
        Address::Inbox(_) => TrafficEndKind::Inbox,
        Address::Container(_) => TrafficEndKind::Container,
        Address::Topic(_) => TrafficEndKind::Topic,
        Address::All => TrafficEndKind::All,
        Address::Reply(_) => TrafficEndKind::Reply,
    };
    let end = |kind, name: Option<&str>| TrafficEnd {
        kind,
        name: name
            .filter(|name| caller.scope.covers(name) || *name == caller.name.as_str())
            .map(str::to_owned),
    };
    let [from, to] = pair.names();
    (end(sender, from), end(destination, to))
}
