//! The table of mailboxes.

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::{Entry, TableQuery, namespaced_parameters};
use crate::{
    App, Routes,
    access::auth::clock,
    api_types::{MailboxRow, MailboxState, TablePage},
    cluster::queries::filters::TextFilter,
    http::Problem,
    model::{
        Agent,
        hub::{MailboxId, MailboxPolicy},
    },
    openapi::parameters::{Fresh, InNamespace, Limited, MailboxColumns, NameSearch, Offset, Selected},
    security::Action,
    state::{self, Mailbox, Usage},
    views,
};

/// The sortable columns. `age` is that of the oldest waiting message.
pub(crate) const COLUMNS: &[&str] = &["name", "state", "waiting", "bytes", "age", "dead_letters"];

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: mailboxes)
}

/// Get a table of mailboxes
///
/// Returns one page of mailboxes, and counts by state. `q` matches the address, and `selector` the labels of the mailbox's
/// agent. The column `age` sorts by the age of the oldest waiting message.
#[utoipa::path(get, path = "/api/v1/tables/mailboxes", tag = "hub",
    operation_id = "tables.mailboxes",
    params(NameSearch, MailboxColumns, Selected, Offset, Limited, InNamespace, Fresh),
    responses((status = 200, body = TablePage<MailboxRow>)))]
pub(super) async fn mailboxes(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(&namespaced_parameters())?;
    let query = TableQuery::<MailboxState>::of(&params, COLUMNS)?;
    let view = app.view(&params).await?;
    let response = app.scanner().run(move || {
        let (state, now) = (&*view.state, clock());
        let all = state.mailboxes_in(&view.scope, MailboxId::FIRST);
        let entries = all.filter_map(|(id, mailbox)| MailboxEntry::new(state, id, mailbox));
        view.json(&query.page(state.revision(), entries, |entry| {
            Some(MailboxRow {
                state: entry.state(),
                mailbox: views::mailbox(entry.id, entry.mailbox, state, now)?,
            })
        }))
    });
    response.await
}

/// Whether messages and dead letters use 90 % of a limit. A mailbox rejects messages before it reaches `max_bytes` exactly.
pub(in crate::cluster::queries) fn is_full(used: Usage, policy: &MailboxPolicy) -> bool {
    let is_near = |used: u64, limit: u32| used * 10 >= u64::from(limit) * 9;
    is_near(used.messages, policy.max_messages) || is_near(used.bytes, policy.max_bytes)
}

struct MailboxEntry<'a> {
    id: &'a MailboxId,
    mailbox: &'a Mailbox,
    agent: Option<&'a Agent>,
    name: &'a str,
    dead: Usage,
}

impl<'a> MailboxEntry<'a> {
    fn new(state: &'a state::State, id: &'a MailboxId, mailbox: &'a Mailbox) -> Option<Self> {
        let owned_by = |agent| {
            let agent = &**state.agent(agent)?;
            Some((Some(agent), &agent.spec.name))
        };
        let (agent, name) = match id {
            MailboxId::Agent(agent) => owned_by(*agent)?,
            MailboxId::Replica(replica) => owned_by(replica.agent)?,
            MailboxId::Inbox(name) => (None, name),
            MailboxId::Replies(_) => return None,
        };
        Some(Self {
            id,
            mailbox,
            agent,
            name: name.as_str(),
            dead: state.dead_letters_of(id),
        })
    }
}

impl Entry for MailboxEntry<'_> {
    type State = MailboxState;

    fn name(&self) -> (&str, u32) {
        match self.id {
            MailboxId::Agent(_) => (self.name, 0),
            MailboxId::Replica(replica) => (self.name, replica.ordinal),
            MailboxId::Inbox(_) | MailboxId::Replies(_) => (self.name, u32::MAX),
        }
    }

    fn state(&self) -> MailboxState {
        let waiting = self.mailbox.usage();
        if is_full(waiting + self.dead, &self.mailbox.policy) {
            MailboxState::Full
        } else if self.dead.messages > 0 {
            MailboxState::DeadLetters
        } else if waiting.messages > 0 {
            MailboxState::Waiting
        } else {
            MailboxState::Empty
        }
    }

    fn value(&self, column: &str) -> Option<u64> {
        match column {
            "waiting" => Some(self.mailbox.usage().messages),
            "bytes" => Some((self.mailbox.usage() + self.dead).bytes),
            "age" => self
                .mailbox
                .messages()
                .next()
                .map(|oldest| u64::MAX - oldest.at.0),
            "dead_letters" => Some(self.dead.messages),
            _ => None,
        }
    }

    fn matches(&self, text: &TextFilter) -> bool {
        match self.id {
            MailboxId::Agent(_) => text.is_in(self.name),
            MailboxId::Replica(replica) => text.is_in(&format!("{}/{}", self.name, replica.ordinal)),
            MailboxId::Inbox(_) | MailboxId::Replies(_) => text.is_in(&format!("inbox:{}", self.name)),
        }
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.agent?.spec.labels.get(key)
    }
}
