//! `/api/v1/audit`: who has changed what. What was refused to whom goes to the log of the manager that was asked, under the
//! target `audit`: nobody can fill the state with what he may not do.

use std::{
    net::IpAddr,
    str::FromStr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{AuditView, List},
    cluster::queries::filters::TextFilter,
    command::{ClusterCommand, Command, Principal},
    http::{
        Code, PeerAddress, Problem,
        params::{Paging, write_continue},
        rate::Rates,
    },
    model::{Name, Revision, TokenId},
    openapi::parameters::{Fresh, Paged},
    request::context::RequestContext,
    security::Action,
    state::{self, AuditRecord},
    views,
};

const ASKED: &[&str] = &[
    "consistency",
    "identity",
    "min_revision",
    "limit",
    "continue",
    "token",
    "object",
    "operation",
    "q",
];

/// Refusals of one token that are logged in a second: those for who it is, and those for what it asked for. A program that
/// competes for a config is refused all the time.
const FORBIDDEN_A_SECOND: u32 = 10;
const OTHERS_A_SECOND: u32 = 1;

/// Characters of a path that are logged.
const PATH: usize = 200;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list)
}

/// An operation, such as `tokens.revoke`, or all of a noun, such as `tokens`.
#[derive(Debug)]
struct Operations(String);

impl FromStr for Operations {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let word = |byte: u8| byte.is_ascii_lowercase() || matches!(byte, b'_' | b'.');
        let fits = (1..=64).contains(&text.len()) && text.bytes().all(word);
        fits.then(|| Self(text.to_owned())).ok_or(())
    }
}

impl Operations {
    fn has(&self, operation: &str) -> bool {
        let rest = operation.strip_prefix(self.0.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

/// List audit records
///
/// Shows who changed what through the API and from which address, newest first. Records are retained for 90 days, up to
/// 20,000 in each of three groups: admin changes to the cluster and its engines, config changes, and all others. Records
/// never contain values. Runner requests that the hub denied are included as `hub.refused.…`.
#[utoipa::path(get, path = "/api/v1/audit", tag = "cluster",
    operation_id = "audit.list", security(("token" = ["admin"])),
    params(
        ("token" = Option<Name>, Query, description = "only changes made with the API token that has this name or id, or by \
            the person or job with this name, or denied requests from this container's runner"),
        ("identity" = Option<String>, Query, description = "only changes made by the person or job with this name or subject"),
        ("object" = Option<Name>, Query, description = "only changes to the object with this name or id"),
        ("operation" = Option<String>, Query, description = "only this operation, such as `tokens.revoke`, or this group of \
            operations, such as `tokens`",
            pattern = "^[a-z_.]{1,64}$"),
        ("q" = Option<String>, Query, description = "only records with this text in their operation, object, names or \
            source address, ignoring case", max_length = 128),
        Fresh,
        Paged,
    ),
    responses((status = 200, body = List<AuditView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Admin).await?;
    let params = call.params(ASKED)?;
    let paging = Paging::of(&params)?;
    let filter = AuditFilter {
        token: params.parse("token", "a name or an id")?,
        identity: params.get("identity").map(str::to_owned),
        object: params.parse("object", "a name or an id")?,
        operation: params.parse("operation", "an operation such as `tokens.revoke`")?,
        text: TextFilter::of(&params)?,
    };
    let before = paging.after::<Revision>()?;
    let view = app.view(&params).await?;
    let response = app
        .scanner()
        .run(move || view.json(&page(&view.state, &filter, before, paging.limit)));
    response.await
}

fn page(
    state: &state::State,
    filter: &AuditFilter,
    before: Option<Revision>,
    limit: usize,
) -> List<AuditView> {
    let alias = filter.object.as_ref().and_then(|id| name_of(state, id));
    let show = |record: &Arc<AuditRecord>| views::audit_record(record, state);
    // One more than is shown tells whether there is another page.
    let found = state
        .audit(before)
        .map(show)
        .filter(|record| filter.accepts(record, alias));
    let mut items: Vec<_> = found.take(limit + 1).collect();
    let more = items.len() > limit;
    items.truncate(limit);
    let next = items.last().filter(|_| more);
    let next = next.map(|last| write_continue(&last.revision.to_string()));
    List {
        items,
        next,
        revision: state.revision(),
    }
}

/// Selects the records that a request returns.
struct AuditFilter {
    token: Option<Name>,
    identity: Option<String>,
    object: Option<Name>,
    operation: Option<Operations>,
    text: TextFilter,
}

impl AuditFilter {
    /// `alias` is the name of the object, if the filter has its id.
    fn accepts(&self, record: &AuditView, alias: Option<&Name>) -> bool {
        self.token.as_ref().is_none_or(|token| is_by(record, token))
            && self.identity.as_ref().is_none_or(|one| has_identity(record, one))
            && self
                .object
                .as_ref()
                .is_none_or(|object| is_about(record, object, alias))
            && self
                .operation
                .as_ref()
                .is_none_or(|wanted| wanted.has(&record.operation))
            && (self.text.is_empty() || self.has_text(record))
    }

    fn has_text(&self, record: &AuditView) -> bool {
        let from = record.from.map(|address| address.to_string());
        let fields = [
            Some(record.operation.as_str()),
            record.object.as_deref(),
            record.name.as_deref(),
            record.token_name.as_deref(),
            record.identity.as_ref().map(|identity| identity.name.as_str()),
            record.container_name.as_deref(),
            from.as_deref(),
        ];
        fields.into_iter().flatten().any(|field| self.text.is_in(field))
    }
}

/// Whether the token, container, person or job with this name or id made the request.
fn is_by(record: &AuditView, wanted: &str) -> bool {
    let ids = [
        record.token.map(|id| id.to_string()),
        record.container.map(|id| id.to_string()),
    ];
    [&record.token_name, &record.container_name]
        .into_iter()
        .flatten()
        .any(|name| name.as_str() == wanted)
        || ids.into_iter().flatten().any(|id| id == wanted)
        || has_identity(record, wanted)
}

fn has_identity(record: &AuditView, wanted: &str) -> bool {
    let identity = record.identity.as_ref();
    identity.is_some_and(|one| one.name == wanted || one.subject == wanted)
}

/// The name of the agent, container or engine with this id.
fn name_of<'a>(state: &'a state::State, id: &Name) -> Option<&'a Name> {
    let agent = state.find_agent(id).map(|agent| &agent.spec.name);
    agent
        .or_else(|| state.find_container(id).map(|container| &container.name))
        .or_else(|| state.find_engine(id).map(|engine| &engine.name))
}

/// Whether a record is about an object. A request that is not a command is recorded as a path of names, such as `web/1` or
/// `engine/network/container`, so an id finds it through its `alias`.
fn is_about(record: &AuditView, object: &Name, alias: Option<&Name>) -> bool {
    let has = |name: &Name| {
        record
            .object
            .as_ref()
            .is_some_and(|path| path.split('/').any(|part| part == name.as_str()))
    };
    record.name.as_ref() == Some(object) || has(object) || alias.is_some_and(has)
}

impl App {
    /// Notes that somebody asks for what is no command of the log, before it is done: nothing happens that nobody can be
    /// asked about.
    ///
    /// # Errors
    /// As [`App::write`]; then it must not be done.
    pub(crate) fn note_request(
        &self,
        call: &RequestContext,
        operation: &str,
        object: Option<&str>,
    ) -> impl Future<Output = Result<(), Problem>> + Send + use<> {
        let command = Command::Cluster(ClusterCommand::NoteRequest {
            operation: operation.into(),
            object: object.map(Into::into),
        });
        let (consensus, by) = (self.consensus().clone(), call.by());
        async move {
            match consensus.propose(by, None, command).await {
                Ok(_) => Ok(()),
                // Whether it was noted is not known. That nothing else was done is.
                Err(error) => Err(Problem::new(
                    Code::NoQuorum,
                    format!(
                        "nothing was changed, because the request could not be recorded in the audit log: {error}"
                    ),
                )),
            }
        }
    }
}

/// The parts of a request that are logged if it is rejected.
pub(crate) struct AuditedRequest {
    method: Method,
    uri: Uri,
    from: Option<IpAddr>,
    token: Option<HeaderValue>,
}

impl AuditedRequest {
    pub fn of(request: &Request) -> Self {
        let from = request.extensions().get::<PeerAddress>();
        Self {
            method: request.method().clone(),
            uri: request.uri().clone(),
            from: from.map(|PeerAddress(address)| *address),
            token: request.headers().get(header::AUTHORIZATION).cloned(),
        }
    }

    /// Whether the request has a token that is limited to namespaces.
    pub fn is_scoped(&self, app: &App) -> bool {
        self.by(app).is_some_and(|(id, _)| {
            let state = app.consensus().objects();
            state
                .token(id)
                .is_some_and(|token| !token.namespaces.is_cluster())
        })
    }

    /// Who asked, if the token is one of this cluster. Some refusals come before anybody has looked at it.
    fn by(&self, app: &App) -> Option<(TokenId, Principal)> {
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, self.token.clone()?)]);
        let shown = app.credential(&headers).ok()?.token;
        let id = TokenId(shown.id());
        let state = app.consensus().objects();
        let known = state.token(id).filter(|known| shown.verify(&known.hash))?;
        let by = Principal::Token {
            id,
            name: known.name.clone(),
            from: self.from,
        };
        Some((id, by))
    }
}

/// Logs rejected requests, with a rate limit per token.
#[derive(Debug)]
pub(crate) struct DenialLog {
    forbidden: Rates,
    others: Rates,
    /// The number of rejections that the rate limit suppressed since the last log line.
    unsaid: AtomicU64,
}

impl Default for DenialLog {
    fn default() -> Self {
        Self {
            forbidden: Rates::new(FORBIDDEN_A_SECOND),
            others: Rates::new(OTHERS_A_SECOND),
            unsaid: AtomicU64::new(0),
        }
    }
}

impl DenialLog {
    /// Logs what was refused to somebody whose token is one of this cluster: anything for who it is, and any change.
    pub fn note(&self, app: &App, asked: &AuditedRequest, status: StatusCode) {
        let rates = match status {
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => &self.forbidden,
            // A condition that does not hold is an ordinary answer: it is how compare-and-swap works.
            StatusCode::TOO_MANY_REQUESTS | StatusCode::PRECONDITION_FAILED => return,
            _ if status.is_client_error() && !asked.method.is_safe() => &self.others,
            _ => return,
        };
        let Some((id, by)) = asked.by(app) else { return };
        if !rates.admit(id) {
            self.unsaid.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let (method, status) = (&asked.method, status.as_u16());
        let path: String = asked.uri.path().chars().take(PATH).collect();
        let unsaid = self.unsaid.swap(0, Ordering::Relaxed);
        tracing::info!(target: "audit", %by, %method, path, status, unsaid, "a request was rejected");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_or_all_of_a_noun_may_be_asked_for() {
        let has = |asked: &str, operation| asked.parse::<Operations>().unwrap().has(operation);
        assert!(has("tokens", "tokens.revoke") && has("tokens.revoke", "tokens.revoke"));
        assert!(!has("token", "tokens.revoke") && !has("tokens.create", "tokens.revoke"));
        for bad in ["", "A", "tokens revoke", &"a".repeat(65)] {
            assert!(bad.parse::<Operations>().is_err(), "{bad}");
        }
    }
}
