//! `/api/v1/agents/{name}/logs`: what a replica has printed, and what it prints.
//!
//! Logs are stored in containers. A manager pulls one batch from the runner when its client has taken the last, so it holds no
//! more than that. The id of an event names a placement and a line of it: a client resumes with it at any manager. When a
//! replica gets another placement, the old log is read to its end and the stream goes on in the new one.
//!
//! When a log cannot be read from its container, the tail that the managers have retained takes its place.

use std::{
    fmt::Write,
    str::FromStr,
    time::{Duration, SystemTime},
};

use axum::{
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;
use futures::stream;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    App, Routes,
    access::auth::Caller,
    agents::read::replica_named,
    api_types::{LogLine, StreamMessage},
    http::{Code, Problem, quota::QuotaPermit},
    model::{
        Agent, ContainerId, MAX_STREAM_FRAME_BYTES, Name, NoteKind, OutputBatch, OutputPull, OutputQuery,
        OutputStart, PlacementId, ReplicaId, StreamService, Timestamp, error_chain,
    },
    openapi::parameters::{LastLine, OfReplica},
    request::{
        quotas,
        resource::Named,
        watch::{KEEP_ALIVE, STILL_HERE, event_stream, last_event},
    },
    security::Action,
    state,
    wire::{read_frame, streams::Stream, write_frame},
};

/// Before the state is looked at again, or a runner is asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// For a runner to answer a pull.
const ANSWER: Duration = Duration::from_secs(10);

/// How long a log that does not grow any more is waited for: its runner may be on its way to another manager.
const PATIENCE: Duration = Duration::from_secs(10);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: logs)
}

/// Stream a replica's log
///
/// Sends one server-sent event per line, and a final `end` event. Output may contain secrets, so a viewer needs a
/// token with `logs`.
#[utoipa::path(get, path = "/api/v1/agents/{name}/logs", tag = "agents",
    operation_id = "agents.logs", security(("token" = ["operator"])),
    params(
        ("name" = Name, Path, description = "name or id"),
        OfReplica,
        ("follow" = Option<bool>, Query, description = "keep streaming across restarts and migrations, until the replica \
            terminates"),
        ("previous" = Option<bool>, Query, description = "read the log of the last terminated placement"),
        ("since" = Option<u64>, Query, description = "only lines from this time on, in milliseconds since the Unix epoch"),
        ("tail" = Option<u64>, Query, description = "only the last N existing lines"),
        LastLine,
    ),
    responses(
        (status = 200, description = "The data of each event is a `LogLine`", body = StreamMessage, content_type = "text/event-stream"),
        (status = 404, description = "`not_found`: there is no such agent or replica"),
    ))]
pub(crate) async fn logs(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    if !call.caller.logs && !call.caller.role.allows(Action::Write) {
        let detail = format!(
            "token `{}` has the role {:?}, which does not allow this request: use an operator's token, or one created with `--logs`",
            call.caller.name, call.caller.role
        );
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["replica", "follow", "previous", "since", "tail"])?;
    let (follow, previous) = (params.flag("follow")?, params.flag("previous")?);
    let since = Timestamp(
        params
            .parse("since", "milliseconds since the Unix epoch")?
            .unwrap_or(0),
    );
    let (tail, resumed) = (
        params.parse("tail", "a number")?,
        last_event::<Cursor>(call.headers())?,
    );
    let place = quotas::share(&app.quotas().watches, &call.caller, 1, "watches")?;
    let view = app.view(&params).await?;
    let replica = replica_named(&view, &name, &params)?.id;
    let [before, now] = placements(&view.state, replica).map(|known| known.map(|(id, _)| id));
    let first = match now {
        Some(now) if !previous => now,
        // Who follows a replica that waits wants what it is going to print.
        None if follow && !previous && view.state.is_pending(replica) => {
            PlacementId(before.map_or(0, |id| id.0 + 1))
        }
        _ => before.unwrap_or(PlacementId(0)),
    };
    let cursor = resumed.unwrap_or(Cursor {
        placement: first,
        line: 0,
    });
    let reader = Reader {
        app,
        caller: call.caller.clone(),
        replica,
        follow,
        cursor,
        since,
        tail: tail.filter(|_| cursor.line == 0),
        source: None,
        moved: false,
        events: String::new(),
        _place: place,
    };
    let events = stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        let (app, mut goes_on) = (reader.app.clone(), true);
        tokio::select! {
            events = reader.next(&mut goes_on) => Some((events?, goes_on.then_some(reader))),
            () = app.stopping() => None,
        }
    });
    Ok(event_stream(&view, events))
}

/// A replica's last placement that has ended, and that of now.
fn placements(state: &state::State, id: ReplicaId) -> [Option<(PlacementId, ContainerId)>; 2] {
    let previous = state
        .agent(id.agent)
        .and_then(|agent| agent.replica(id.ordinal)?.previous);
    [previous, state.active(id).map(|now| (now.id, now.container))]
}

/// Why the logs in a container are not worth waiting for.
fn why_gone(state: &state::State, id: ContainerId) -> Option<String> {
    let Some(container) = state.container(id) else {
        return Some("it was stored in a container that has been removed".into());
    };
    let name = &container.name;
    container
        .fenced
        .then(|| format!("it was stored in container `{name}`, which is stopped or lost"))
}

/// All lines up to this one were told, and all of earlier placements.
#[derive(Debug, Clone, Copy)]
struct Cursor {
    placement: PlacementId,
    line: u64,
}

impl FromStr for Cursor {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (placement, line) = text.split_once(':').unwrap_or((text, ""));
        Ok(Self {
            placement: PlacementId(placement.parse()?),
            line: line.parse()?,
        })
    }
}

/// The log that is being read.
struct LogSource {
    container: ContainerId,
    stream: Option<Stream>,
    failing_since: Option<Instant>,
}

/// The part of a log that the managers' retained tail supplied.
#[derive(Debug, PartialEq, Eq)]
enum Retained {
    Nothing,
    /// Lines, but the process may have printed more.
    Part,
    /// The reader now has the end of the log.
    End,
}

struct Reader {
    app: App,
    caller: Caller,
    replica: ReplicaId,
    follow: bool,
    cursor: Cursor,
    since: Timestamp,
    tail: Option<u64>,
    source: Option<LogSource>,
    /// Whether a log was read to its end.
    moved: bool,
    /// What is to be sent.
    events: String,
    _place: QuotaPermit,
}

impl Reader {
    /// The next events; `None` when the caller's token has ended.
    async fn next(&mut self, goes_on: &mut bool) -> Option<Bytes> {
        let began = Instant::now();
        while self.events.is_empty() {
            self.app
                .still_welcome(&self.caller, &self.app.consensus().objects())
                .then_some(())?;
            if began.elapsed() >= KEEP_ALIVE {
                return Some(STILL_HERE);
            }
            match self.source.take().or_else(|| self.next_source()) {
                Some(source) => self.read(source).await,
                None if self.follow && self.goes_on() => sleep(PAUSE).await,
                None => {
                    let Cursor { placement, line } = self.cursor;
                    self.events += &format!("event: end\nid: {}:{line}\ndata: {{}}\n\n", placement.0);
                    *goes_on = false;
                }
            }
        }
        Some(std::mem::take(&mut self.events).into())
    }

    /// Whether the replica is going to have another log, or has one by now.
    fn goes_on(&self) -> bool {
        let state = self.app.consensus().objects();
        let wanted = state
            .agent(self.replica.agent)
            .is_some_and(|agent| agent.wants(self.replica.ordinal) || agent.is_asleep(self.replica.ordinal));
        wanted
            || state
                .active(self.replica)
                .is_some_and(|now| now.id >= self.cursor.placement)
    }

    /// Whether the placement that is being read has ended.
    fn has_ended(&self) -> bool {
        let state = self.app.consensus().objects();
        state
            .placement(self.cursor.placement)
            .is_none_or(|one| one.is_terminal())
    }

    fn next_source(&mut self) -> Option<LogSource> {
        let state = self.app.consensus().objects().clone();
        let from = self.cursor.placement;
        let mut known = placements(&state, self.replica).into_iter().flatten();
        let (placement, container) = known.find(|(id, _)| {
            if self.follow {
                *id >= from
            } else {
                *id == from && !self.moved
            }
        })?;
        let skipped = placement != from && self.cursor.line > 0;
        if placement != from {
            (self.cursor, self.tail) = (Cursor { placement, line: 0 }, None);
        }
        if self.moved || skipped {
            let name = state
                .container(container)
                .map_or_else(|| container.to_string(), |one| one.name.to_string());
            self.note(
                NoteKind::Other,
                &format!("the replica was rescheduled to container `{name}`"),
            );
        }
        Some(LogSource {
            container,
            stream: None,
            failing_since: None,
        })
    }

    /// Reads a batch, and keeps the source unless it has nothing more.
    async fn read(&mut self, mut source: LogSource) {
        // Looked up before the pull: what has ended by now has written all its lines.
        let grows = self.follow && !self.has_ended();
        let gone = why_gone(&self.app.consensus().objects(), source.container);
        let pulled = timeout(ANSWER, self.pull(&mut source, grows)).await;
        let more = match pulled.unwrap_or_else(|_| Err("the runner does not respond".into())) {
            Ok(batch) => {
                source.failing_since = None;
                self.tell(&batch);
                let more = grows || batch.more;
                if !more
                    && !self.follow
                    && self.cursor.line == 0
                    && self.since == Timestamp(0)
                    && self.has_ended()
                    && self.tell_retained("its container has discarded the log").await == Retained::Nothing
                {
                    self.note(
                        NoteKind::Other,
                        "there is no log: no process was started, or its container has discarded the log",
                    );
                }
                more
            }
            Err(why) => {
                let patient = grows
                    || gone.is_none()
                        && source.failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE;
                if !patient {
                    self.give_up(gone.is_some(), &gone.unwrap_or(why)).await;
                }
                patient
            }
        };
        if !more {
            self.cursor = Cursor {
                placement: PlacementId(self.cursor.placement.0 + 1),
                line: 0,
            };
            (self.moved, self.tail) = (true, None);
        } else if self.events.is_empty() {
            // Also a runner that answers at once with nothing is not asked without end.
            sleep(PAUSE / 4).await;
        }
        self.source = more.then_some(source);
    }

    /// Ends a log that its container cannot deliver. Clients fail if the last note is [`NoteKind::Unreadable`].
    async fn give_up(&mut self, is_gone: bool, why: &str) {
        match self.tell_retained(why).await {
            Retained::End => {}
            Retained::Part if is_gone => {
                self.note(NoteKind::NotKept, "any later lines are not kept any more")
            }
            // A container that is only unreachable still has the rest.
            Retained::Part | Retained::Nothing => self.note(
                NoteKind::Unreadable,
                &format!("the rest of this log can't be read: {why}"),
            ),
        }
    }

    /// Sends the retained lines that the reader has not had yet, after a note that gives the reason.
    async fn tell_retained(&mut self, why: &str) -> Retained {
        let query = self.query();
        let lines = self.app.streams().tails().read(query.placement).await;
        let Some(last) = lines.last().filter(|last| last.number >= query.after) else {
            return Retained::Nothing;
        };
        let is_exit = last.kind() == Some(NoteKind::Ended);
        let is_news = last.number > query.after;
        if is_news {
            self.note(
                NoteKind::Other,
                &format!("showing the tail of this log that the managers retained: {why}"),
            );
            let lines = OutputStart::select(lines, &query);
            self.tell(&OutputBatch { lines, more: false });
        }
        match is_exit && self.has_ended() {
            true => Retained::End,
            false if is_news => Retained::Part,
            false => Retained::Nothing,
        }
    }

    fn query(&self) -> OutputQuery {
        OutputQuery {
            placement: self.cursor.placement,
            after: self.cursor.line,
            since: self.since,
            tail: self.tail,
        }
    }

    async fn pull(&self, source: &mut LogSource, wait: bool) -> Result<OutputBatch, String> {
        let service = StreamService::Logs(self.query());
        let mut stream = match source.stream.take() {
            Some(stream) => stream,
            None => self
                .app
                .streams()
                .open(source.container, service)
                .await
                .map_err(|error| error_chain(&error))?,
        };
        let answer = async {
            write_frame(&mut stream, &OutputPull { wait }, MAX_STREAM_FRAME_BYTES).await?;
            read_frame(&mut stream, MAX_STREAM_FRAME_BYTES).await
        };
        let batch = answer
            .await
            .map_err(|error| error_chain(&error))?
            .ok_or("the runner closed the stream")?;
        source.stream = Some(stream);
        Ok(batch)
    }

    fn tell(&mut self, batch: &OutputBatch) {
        for line in &batch.lines {
            let missing = line.number.saturating_sub(self.cursor.line).saturating_sub(1);
            if missing > 0 && (self.cursor.line > 0 || self.tail.is_none() && self.since == Timestamp(0)) {
                self.note(
                    NoteKind::NotKept,
                    &format!("{missing} lines are not kept any more"),
                );
            }
            (self.cursor.line, self.tail) = (line.number, None);
            self.push(&LogLine::from(line));
        }
    }

    fn note(&mut self, kind: NoteKind, text: &str) {
        self.push(&LogLine::note(SystemTime::now().into(), kind, text));
    }

    fn push(&mut self, line: &LogLine) {
        let data = serde_json::to_string(line).unwrap_or_default();
        // Writing to memory does not fail.
        let _ = write!(
            self.events,
            "id: {}:{}\ndata: {data}\n\n",
            self.cursor.placement.0, self.cursor.line
        );
    }
}
