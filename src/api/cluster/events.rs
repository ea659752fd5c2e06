//! `/api/v1/events`: what happened, in the order in which it did.

use std::{fmt::Write, str::FromStr, sync::Arc};

use axum::{
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;

use crate::{
    App, Routes,
    api_types::{Bookmark, EventView, List, StreamMessage},
    cluster::queries::filters::{AnyOf, TextFilter},
    http::{
        Code, Problem,
        params::{Paging, Params, write_continue},
    },
    model::{Event, EventId, EventType, Name, ObjectKind, Scope, Subject, Tables, text::without_output},
    openapi::parameters::{EventSearch, Fresh, InNamespace, Kind, LastEvent, Paged},
    request::{
        read::View,
        watch::{self, Ended, Source, Watch},
    },
    security::Action,
    state,
};

/// What a list or a stream may be asked.
const ASKED: &[&str] = &[
    "consistency",
    "min_revision",
    "limit",
    "continue",
    "after",
    "before",
    "newest",
    "kind",
    "object",
    "event",
    "q",
    "watch",
    "namespace",
];

/// How many events one look at the state goes through at most, and about how many bytes it sends: what a client does
/// not take waits here.
const AT_ONCE: usize = 1000;
const BYTES_AT_ONCE: usize = 64 << 10;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list)
}

/// Selects the events that a request returns.
#[derive(Debug, Clone, Default)]
struct EventFilter {
    /// Selects the events that the other fields are applied to.
    scope: Scope,
    kind: Option<ObjectKind>,
    object: Option<Object>,
    types: AnyOf<EventType>,
    text: TextFilter,
}

/// A kind of object that can be the subject of an event.
struct EventSubjectKind(ObjectKind);

impl FromStr for EventSubjectKind {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let kind = text.parse().map_err(|_| ())?;
        Subject::KINDS.contains(&kind).then_some(Self(kind)).ok_or(())
    }
}

/// What may be meant by a name or an id.
#[derive(Debug, Clone)]
struct Object {
    name: Name,
    subject: Option<Subject>,
}

impl EventFilter {
    fn of(params: &Params) -> Result<Self, Problem> {
        let name: Option<Name> = params.parse("object", "a name or an id")?;
        let kind: Option<EventSubjectKind> = params.parse(
            "kind",
            "`container`, `agent`, `engine`, `breaker`, `pool`, `mailbox` or `cluster`",
        )?;
        Ok(Self {
            scope: params.scope().clone(),
            kind: kind.map(|EventSubjectKind(kind)| kind),
            object: name.map(|name| Object {
                subject: subject(&name),
                name,
            }),
            types: AnyOf::of(params, "event")?,
            text: TextFilter::of(params)?,
        })
    }

    fn takes(&self, event: &Event) -> bool {
        let meant = |object: &Object| {
            object.subject == Some(event.subject) || event.name.as_ref() == Some(&object.name)
        };
        self.kind.is_none_or(|kind| event.subject.kind() == kind)
            && self.object.as_ref().is_none_or(meant)
            && self.types.accepts(&event.what)
            && (self.text.is_empty() || self.has_text(event))
    }

    /// Searches the reason as it is returned, so that a match reveals nothing about hidden output.
    fn has_text(&self, event: &Event) -> bool {
        event.name.as_ref().is_some_and(|name| self.text.is_in(name))
            || self.text.is_in(&without_output(&event.reason))
    }
}

fn subject(id: &str) -> Option<Subject> {
    let container = id.parse().map(Subject::Container);
    let agent = || id.parse().map(Subject::Agent);
    let engine = || id.parse().map(Subject::Engine);
    let pool = || id.parse().map(Subject::Pool);
    container
        .or_else(|_| agent())
        .or_else(|_| engine())
        .or_else(|_| pool())
        .or_else(|_| id.parse().map(Subject::EmergencyStop))
        .ok()
}

/// List or watch events
///
/// Lists events, oldest first. With `watch=true`, returns a stream of server-sent events without duplicates or gaps, which
/// can be resumed on any manager with `Last-Event-ID`. Events are retained for 7 days, up to the last 100,000; a request for
/// older ones returns 410.
#[utoipa::path(get, path = "/api/v1/events", tag = "events",
    operation_id = "events.list",
    params(
        ("after" = Option<EventId>, Query, description = "only events after this event id, or after all events of this revision"),
        ("before" = Option<EventId>, Query, description = "only events before this event id; with `newest`, pass the first \
            id of a page to get the previous page"),
        ("newest" = Option<bool>, Query, description = "return the newest `limit` events instead of the oldest; they are \
            still sorted oldest first"),
        Kind,
        EventSearch,
        ("object" = Option<Name>, Query, description = "only events about objects with this name or id"),
        ("watch" = Option<bool>, Query, description = "stream events, starting after `Last-Event-ID` or `after`, or from now \
            if neither is set; `bookmark` events report the starting position, and the current position while idle; \
            it cannot be combined with `before`, `newest`, `limit` or `continue`"),
        InNamespace, Fresh,
        Paged,
        LastEvent,
    ),
    responses((status = 200, description = "A page of events; with `watch`, an event stream",
            content((List<EventView> = "application/json"), (StreamMessage = "text/event-stream"))),
        (status = 410, description = "`events_gone`: the events are no longer retained; all events after `oldest` are available")))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(ASKED)?;
    let wanted = EventFilter::of(&params)?;
    let after: Option<EventId> = params.parse("after", "an event's id or a revision")?;
    let last = watch::last_event(call.headers())?;
    if !params.flag("watch")? {
        let asked = PageRequest::of(&params, after)?;
        let view = app.view(&params).await?;
        app.check_seen(&view, asked.after.unwrap_or_default().revision)
            .await?;
        if wanted.text.is_empty() {
            return page(&view, &asked, &wanted);
        }
        return app.scanner().run(move || page(&view, &asked, &wanted)).await?;
    }
    if let Some(name) = ["limit", "continue", "before", "newest"]
        .into_iter()
        .find(|name| params.get(name).is_some())
    {
        return Err(Problem::new(
            Code::InvalidParameter,
            format!(
                "`{name}` cannot be combined with `watch`: list events first, then watch with `after` set to the last one"
            ),
        ));
    }
    let watch = Watch::new(app.clone(), call.caller.clone(), Tables::of(&Subject::KINDS))?;
    let view = app.view(&params).await?;
    let told = last.or(after).unwrap_or(EventId::end_of(view.state.revision()));
    app.check_seen(&view, told.revision).await?;
    view.state.events(Some(told)).map_err(gone)?;
    let begun = false;
    Ok(watch.answer(&view, Stream { told, wanted, begun }))
}

fn gone(oldest: EventId) -> Problem {
    let detail = format!(
        "events up to {oldest} are no longer retained: request the events after {oldest}, and read the objects themselves to \
         catch up"
    );
    Problem::new(Code::EventsGone, detail).with("oldest", oldest.to_string())
}

/// The requested page of the event list.
struct PageRequest {
    limit: usize,
    after: Option<EventId>,
    before: Option<EventId>,
    newest: bool,
}

impl PageRequest {
    fn of(params: &Params, after: Option<EventId>) -> Result<Self, Problem> {
        let paging = Paging::of(params)?;
        let newest = params.flag("newest")?;
        if newest && paging.after.is_some() {
            return Err(Problem::new(
                Code::InvalidParameter,
                "`newest` returns a single page: omit `continue`",
            ));
        }
        Ok(Self {
            limit: paging.limit,
            after: paging.after()?.or(after),
            before: params.parse("before", "an event's id or a revision")?,
            newest,
        })
    }
}

fn page(view: &View, asked: &PageRequest, wanted: &EventFilter) -> Result<Response, Problem> {
    let mut all = view.state.events_in(&wanted.scope, asked.after).map_err(gone)?;
    if let Some(before) = asked.before {
        let (Ok(end) | Err(end)) = all.binary_search_by(|event| event.id.cmp(&before));
        if end < all.len() {
            all.truncate(end);
        }
    }
    let mut items: Vec<EventView> = Vec::new();
    let takes = |event: &&Arc<Event>| wanted.takes(event);
    let show = |event: &Arc<Event>| EventView::from(&**event);
    if asked.newest {
        items.extend(all.iter().rev().filter(takes).take(asked.limit).map(show));
        items.reverse();
    } else {
        // One more than is shown tells whether there is another page.
        items.extend(all.iter().filter(takes).take(asked.limit + 1).map(show));
    }
    let more = items.len() > asked.limit;
    items.truncate(asked.limit);
    let next = items
        .last()
        .filter(|_| more)
        .map(|last| write_continue(&last.id.to_string()));
    Ok(view.json(&List {
        items,
        next,
        revision: view.state.revision(),
    }))
}

/// Events as they happen.
struct Stream {
    /// Everything up to here was told, or is not wanted.
    told: EventId,
    wanted: EventFilter,
    /// Whether the client knows where it begins: it can go on from there if the stream breaks before the first event.
    begun: bool,
}

impl Source for Stream {
    fn look(&mut self, state: &state::State) -> Result<Option<Bytes>, Ended> {
        if !std::mem::replace(&mut self.begun, true) {
            return Ok(Some(self.silence()));
        }
        // Of a manager that is behind the last one all is old.
        let news = state
            .events_in(&self.wanted.scope, Some(self.told))
            .map_err(|_| Ended)?;
        let (mut text, mut seen) = (String::new(), 0);
        for event in news.iter().take(AT_ONCE) {
            seen += 1;
            self.told = event.id;
            if self.wanted.takes(event) {
                tell(&mut text, event);
            }
            if text.len() >= BYTES_AT_ONCE {
                break;
            }
        }
        if seen == news.len() {
            self.told = self.told.max(EventId::end_of(state.revision()));
        } else if text.is_empty() {
            // The client asks for the rest once it has this.
            return Ok(Some(self.silence()));
        }
        Ok((!text.is_empty()).then(|| text.into()))
    }

    fn silence(&self) -> Bytes {
        let data = serde_json::to_string(&Bookmark { id: self.told }).unwrap_or_default();
        format!("event: bookmark\nid: {}\ndata: {data}\n\n", self.told).into()
    }
}

fn tell(text: &mut String, event: &Event) {
    // JSON has no bare line ends, so it always is one line of data.
    let Ok(data) = serde_json::to_string(&EventView::from(event)) else {
        return;
    };
    // Writing to a string can't fail.
    let _ = write!(text, "id: {}\ndata: {data}\n\n", event.id);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{Command, ContainerCommand, Proposal},
        model::{ContainerId, Labels, Timestamp},
    };

    /// A state in which so many containers were registered, one each `apart` of log time.
    fn state(count: u64, apart: u64) -> state::State {
        let mut state = state::State::default();
        for n in 1..=count {
            let command = Command::Container(ContainerCommand::Register {
                id: ContainerId(n),
                name: format!("c{n}").parse().unwrap(),
                labels: Labels::default(),
            });
            let proposal = Proposal {
                at: Timestamp(n * apart),
                by: crate::command::Principal::Manager,
                key: None,
                command,
            };
            state.apply(n, 1, &proposal).result.unwrap();
        }
        state
    }

    fn stream(after: u64, query: &str) -> Stream {
        let uri = format!("/x?{query}").parse().unwrap();
        Stream {
            told: EventId::end_of(after),
            wanted: EventFilter::of(&Params::of(&uri, ASKED).unwrap()).unwrap(),
            begun: false,
        }
    }

    /// The ids of the events that a stream tells until it has no more to tell, and of its bookmarks.
    fn read(stream: &mut Stream, state: &state::State) -> (Vec<String>, Vec<String>) {
        let (mut events, mut bookmarks) = (Vec::new(), Vec::new());
        while let Some(bytes) = stream.look(state).unwrap() {
            assert!(bytes.len() < BYTES_AT_ONCE + 1024);
            let text = String::from_utf8(bytes.to_vec()).unwrap();
            for message in text.split_terminator("\n\n") {
                let id = message
                    .lines()
                    .find_map(|line| line.strip_prefix("id: "))
                    .unwrap();
                let bookmark = message.starts_with("event: bookmark\n");
                if bookmark { &mut bookmarks } else { &mut events }.push(id.to_owned());
            }
        }
        (events, bookmarks)
    }

    #[test]
    fn streams_begin_with_a_bookmark_and_leave_nothing_out() {
        let state = state(3000, 1);
        let all: Vec<_> = (11..=3000).map(|n| format!("{n}.0")).collect();
        let mut whole = stream(10, "");
        assert_eq!(read(&mut whole, &state), (all, vec!["10".to_owned()]));
        assert!(whole.silence().starts_with(b"event: bookmark\nid: 3000\n"));

        // What is not wanted is gone through, and the client kept informed.
        let mut one = stream(0, "object=c2999&kind=container");
        let (events, bookmarks) = read(&mut one, &state);
        assert_eq!(events, ["2999.0"]);
        assert_eq!(bookmarks, ["0", "1000.0", "2000.0"]);
        let mut by_id = stream(0, &format!("object={}", ContainerId(7)));
        assert_eq!(read(&mut by_id, &state).0, ["7.0"]);
        assert!(read(&mut stream(0, "kind=agent"), &state).0.is_empty());
    }

    #[test]
    fn a_manager_that_is_behind_tells_nothing_again() {
        let (old, new) = (state(5, 1), state(8, 1));
        let mut ahead = stream(7, "");
        assert_eq!(read(&mut ahead, &old), (vec![], vec!["7".to_owned()]));
        assert!(ahead.silence().starts_with(b"event: bookmark\nid: 7\n"));
        assert_eq!(read(&mut ahead, &new).0, ["8.0"]);
    }

    #[test]
    fn who_missed_what_is_gone_is_told_and_who_did_not_goes_on() {
        let hour = 3_600_000;
        let (before, after) = (state(10, hour), state(300, hour));
        let mut slow = stream(1, "");
        slow.look(&before).unwrap();
        assert!(slow.look(&after).is_err());
        let problem = gone(after.events(Some(slow.told)).unwrap_err());
        assert!(problem.is(Code::EventsGone));
        // A bookmark moves on although nothing that it wants happens.
        let mut quiet = stream(1, "kind=breaker");
        read(&mut quiet, &before);
        read(&mut quiet, &state(170, hour));
        assert!(read(&mut quiet, &after).0.is_empty());
    }
}
