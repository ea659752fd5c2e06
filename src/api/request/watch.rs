//! Watching: streams of server-sent events, driven by the state and not by each change to it.
//!
//! A stream looks at the state when it is woken and when its client asks for more: it holds nothing back for
//! a client that is slow, and ends when the token ends, or the manager stops.
//!
//! Of a config a watcher gets the latest value: at once, unless `Last-Event-ID` says that it has it already, and again
//! when there is a later one. Values come in the order of their versions and none comes twice, also when the stream
//! goes on at another manager. Of changes that follow each other closely only the last is told, for nothing is kept of
//! the values before: what arrives last is always what is.

use std::{fmt, str::FromStr, sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, header},
    response::Response,
};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::{
    headers::{LAST_EVENT_ID, QUORATE_REVISION},
    quotas,
    read::View,
};
use crate::{
    App,
    access::auth::Caller,
    api_types::ConfigValue,
    http::{Code, Lasting, Problem, params::Params, quota::QuotaPermit},
    model::{Config, Name, ObjectKind, Revision, Tables},
    state::State,
};

/// A comment is sent after so long a silence, so that both ends notice a dead connection. The token is
/// looked at again at least as often.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// That comment.
pub(crate) const STILL_HERE: Bytes = Bytes::from_static(b": still here\n\n");

/// The least time between two looks at the state: many watchers must not make each applied batch dear.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// What a stream tells of.
pub(crate) trait Source: Send + 'static {
    /// What brings its client up to date, or a part of it; `None` when there is nothing to tell.
    ///
    /// # Errors
    /// [`Ended`] when it can't go on.
    fn look(&mut self, state: &State) -> Result<Option<Bytes>, Ended>;

    /// What is sent when there has been nothing to tell for a while.
    fn silence(&self) -> Bytes {
        STILL_HERE
    }
}

/// A stream that can't go on: its client begins another one, and is told why there.
#[derive(Debug)]
pub(crate) struct Ended;

/// What a client says that it knows already, of whatever form the ids of its stream have.
///
/// # Errors
/// `invalid_request`.
pub(crate) fn last_event<T: FromStr>(asked: &HeaderMap) -> Result<Option<T>, Problem> {
    let Some(id) = asked.get(LAST_EVENT_ID) else {
        return Ok(None);
    };
    let known = id.to_str().ok().and_then(|text| text.parse().ok());
    known.map(Some).ok_or_else(|| {
        Problem::new(
            Code::InvalidRequest,
            "`Last-Event-ID` is not a valid event id for this stream: omit the header",
        )
    })
}

/// A stream that may begin.
pub(crate) struct Watch {
    app: App,
    caller: Caller,
    woken_by: watch::Receiver<Revision>,
    /// Its place among the watches of this manager.
    _place: QuotaPermit,
}

impl Watch {
    /// Takes a place. Changes of `tables` wake it, and those of tokens, of which its own may end. Make it before you
    /// read the state, so that nothing applied in between is missed.
    ///
    /// # Errors
    /// `overloaded`.
    pub(crate) fn new(app: App, caller: Caller, tables: Tables) -> Result<Self, Problem> {
        let woken_by = app.consensus().watch(tables.and(ObjectKind::Token));
        let place = quotas::share(&app.quotas().watches, &caller, 1, "watches")?;
        Ok(Self {
            app,
            caller,
            woken_by,
            _place: place,
        })
    }

    /// The answer: what `source` tells, from what `view` shows on.
    pub(crate) fn answer(self, view: &View, source: impl Source) -> Response {
        let watcher = Watcher { watch: self, source };
        let events = stream::unfold(watcher, |mut watcher| async move {
            let event = watcher.next().await?;
            Some((event, watcher))
        });
        event_stream(view, events)
    }
}

/// An answer of server-sent events that begins at what `view` shows.
pub(crate) fn event_stream(view: &View, events: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let events = events.map(Ok::<_, std::convert::Infallible>);
    let mut response = Response::new(Body::from_stream(events));
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    headers.insert(QUORATE_REVISION, view.state.revision().into());
    view.stamp(&mut response);
    response.extensions_mut().insert(Lasting);
    response
}

struct Watcher<S> {
    watch: Watch,
    source: S,
}

impl<S: Source> Watcher<S> {
    /// The next event, or `None` when the stream ends.
    async fn next(&mut self) -> Option<Bytes> {
        // Looks at the state as it is when the client asks for it: never older than what was read, and
        // nothing old is kept alive for a client that does not.
        if let Some(event) = self.look()? {
            return Some(event);
        }
        let silence_ends = Instant::now() + KEEP_ALIVE;
        let app = self.watch.app.clone();
        loop {
            let woken = tokio::select! {
                woken = timeout_at(silence_ends, self.watch.woken_by.changed()) => woken,
                () = app.stopping() => return None,
            };
            if let Ok(Err(_)) = woken {
                return None;
            }
            if let Some(event) = self.look()? {
                return Some(event);
            }
            // Whoever is woken again and again, and for nothing, is silent too.
            if Instant::now() >= silence_ends {
                return Some(self.source.silence());
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// The inner `None` when there is nothing to tell, the outer one when the stream ends.
    fn look(&mut self) -> Option<Option<Bytes>> {
        let state = self.watch.app.consensus().state();
        if !self.watch.app.still_welcome(&self.watch.caller, &state) {
            return None;
        }
        self.source.look(&state).ok()
    }
}

/// Answers a `GET …?watch=true` of a config.
///
/// # Errors
/// Whatever is wrong with the request, or keeps it from being answered.
pub(crate) async fn config(
    app: App,
    caller: Caller,
    told: Option<WatchPosition>,
    name: Name,
    params: &Params,
) -> Result<Response, Problem> {
    let watch = Watch::new(app.clone(), caller, Tables::of(&[ObjectKind::Config]))?;
    let view = app.view(params).await?;
    app.check_seen(&view, told.unwrap_or_default().revision).await?;
    let is_visible = view.scope.covers(&name);
    Ok(watch.answer(
        &view,
        Latest {
            name,
            is_visible,
            told,
        },
    ))
}

/// What a watcher was told last, as the id of that event: a version, or `gone-` and the revision at which there was no
/// such config.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct WatchPosition {
    revision: Revision,
    is_gone: bool,
}

const GONE: &str = "gone-";

impl fmt::Display for WatchPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_gone { GONE } else { "" }, self.revision)
    }
}

impl FromStr for WatchPosition {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let gone = text.strip_prefix(GONE);
        Ok(Self {
            revision: gone.unwrap_or(text).parse()?,
            is_gone: gone.is_some(),
        })
    }
}

/// The latest value of one config.
struct Latest {
    name: Name,
    /// A config outside the caller's scope is watched as one that is never created.
    is_visible: bool,
    told: Option<WatchPosition>,
}

impl Source for Latest {
    fn look(&mut self, state: &State) -> Result<Option<Bytes>, Ended> {
        let config = state
            .config(&self.name)
            .filter(|_| self.is_visible)
            .map(Arc::as_ref);
        let now = WatchPosition {
            revision: config.map_or(state.revision(), |config| config.version),
            is_gone: config.is_none(),
        };
        // A manager may be behind the one that told the last event.
        let is_news = |told: WatchPosition| now.revision > told.revision && !(now.is_gone && told.is_gone);
        if !self.told.is_none_or(is_news) {
            return Ok(None);
        }
        self.told = Some(now);
        Ok(event(&self.name, config, now))
    }
}

fn event(name: &Name, config: Option<&Config>, now: WatchPosition) -> Option<Bytes> {
    let (kind, value) = match config {
        Some(config) => ("put", ConfigValue::from(config)),
        None => {
            let gone = ConfigValue {
                name: name.clone(),
                version: now.revision,
                content_type: None,
                value: None,
                value_base64: None,
            };
            ("delete", gone)
        }
    };
    // JSON has no bare line ends, so it always is one line of data.
    let data = serde_json::to_string(&value).ok()?;
    Some(format!("event: {kind}\nid: {now}\ndata: {data}\n\n").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{Command, ConfigCommand, Precondition, Principal, Proposal},
        model::Timestamp,
    };

    /// The states after each of some writes of the config `a`, from the empty one on; nothing deletes it.
    fn history(writes: &[Option<&'static [u8]>]) -> Vec<State> {
        let mut state = State::default();
        let mut states = vec![state.clone()];
        for (revision, write) in (1..).zip(writes) {
            let name = "a".parse().unwrap();
            let command = match write {
                Some(value) => ConfigCommand::Put {
                    name,
                    content_type: "text/plain".into(),
                    value: Bytes::from_static(value),
                    condition: Precondition::Any,
                },
                None => ConfigCommand::Delete {
                    name,
                    condition: Precondition::Any,
                },
            };
            let proposal = Proposal {
                at: Timestamp(0),
                by: Principal::Manager,
                key: None,
                command: Command::Config(command),
            };
            state.apply(revision, 1, &proposal).result.unwrap();
            states.push(state.clone());
        }
        states
    }

    fn after(id: Option<&str>) -> Latest {
        Latest {
            name: "a".parse().unwrap(),
            is_visible: true,
            told: id.map(|id| id.parse().unwrap()),
        }
    }

    /// The id of what is told at each of these states.
    fn told(watch: &mut Latest, states: &[&State]) -> Vec<Option<String>> {
        let id = |bytes: Bytes| {
            let text = String::from_utf8(bytes.to_vec()).unwrap();
            let id = text.lines().find_map(|line| line.strip_prefix("id: "));
            id.unwrap().to_owned()
        };
        let look = |state: &&State| watch.look(state).unwrap().map(id);
        states.iter().map(look).collect()
    }

    /// A watch that went on at another manager told of a deletion again, and older values of one that was behind.
    #[test]
    fn a_config_is_told_in_order_and_never_twice() {
        let states = history(&[Some(b"1"), Some(b"2"), None, Some(b"4"), Some(b"5"), None]);
        let at: Vec<&State> = states.iter().collect();
        let id = |text: &str| Some(text.to_owned());
        assert_eq!(told(&mut after(None), &[at[0], at[0]]), [id("gone-0"), None]);
        // Only the latest value counts.
        let all = [at[1], at[3], at[3], at[5], at[6]];
        let ids = [id("1"), id("gone-3"), None, id("5"), id("gone-6")];
        assert_eq!(told(&mut after(None), &all), ids);
        let resumed = |last: &str, state: &State| told(&mut after(Some(last)), &[state]).remove(0);
        for (last, revision, expected) in [
            ("1", 1, None),
            ("1", 2, id("2")),
            ("2", 3, id("gone-3")),
            ("gone-3", 3, None),
            ("gone-3", 4, id("4")),
            ("gone-3", 6, None),
            ("5", 4, None),
            ("4", 3, None),
            ("gone-6", 5, None),
        ] {
            assert_eq!(resumed(last, at[revision]), expected, "{last} at {revision}");
        }
    }

    #[test]
    fn events_are_one_line_of_data_whatever_the_value() {
        let text = |value: &'static [u8]| {
            let states = history(&[Some(value)]);
            let bytes = after(None).look(&states[1]).unwrap().unwrap();
            String::from_utf8(bytes.to_vec()).unwrap()
        };
        let lines = text(b"one\ntwo\r\n\ndata: three");
        assert!(lines.starts_with("event: put\nid: 1\ndata: {"));
        assert_eq!((lines.lines().count(), lines.contains('\r')), (4, false));
        assert!(text(&[0xff, 0]).contains(r#""value_base64":"/wA=""#));
        let gone = after(None).look(&State::default()).unwrap().unwrap();
        assert_eq!(
            &gone[..],
            b"event: delete\nid: gone-0\ndata: {\"name\":\"a\",\"version\":0}\n\n"
        );
    }
}
