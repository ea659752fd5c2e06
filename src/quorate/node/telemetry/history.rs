//! The leader's export of events and audit records, which it reads from the replicated state.
//!
//! After each batch, the leader sends its cursor to the other managers, and each keeps it in a file. A new leader continues from
//! the latest cursor that it can find. A cursor that is lost or old only causes repeats, so it does not need the Raft log.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    api::views,
    api_types::EventView,
    consensus::Consensus,
    model::{Collector, EventId, EventType, Name, Revision, TelemetrySignal},
    otlp::{self, Batch, Exporter, KeyValue, LogRecord, Records, Resource, Severity},
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId},
    state::State,
    task::run_blocking,
};

const FILE: &str = "telemetry-cursor.json";
const BATCH_RECORDS: usize = 500;
const POLL: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The last event and the last audit record that were exported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Cursor {
    event: EventId,
    audit: Revision,
}

/// Tells another manager the sender's cursor. The response is the later of the two.
impl PeerRequest for Cursor {
    const ID: QuestionId = QuestionId(110);
    type Answer = Self;
}

struct CursorFile {
    path: PathBuf,
    cursor: Mutex<Cursor>,
}

impl CursorFile {
    /// Applies a change, saves it, and returns the result.
    async fn update(self: &Arc<Self>, change: impl FnOnce(Cursor) -> Cursor + Send + 'static) -> Cursor {
        let file = self.clone();
        let update = move || {
            let mut cursor = file.cursor.lock().unwrap_or_else(PoisonError::into_inner);
            let changed = change(*cursor);
            if std::mem::replace(&mut *cursor, changed) != changed {
                let new = file.path.with_extension("new");
                let written = fs::write(&new, serde_json::json!(changed).to_string());
                if let Err(error) = written.and_then(|()| fs::rename(new, &file.path)) {
                    tracing::warn!(%error, "cannot save the export cursor; a restart may repeat records");
                }
            }
            changed
        };
        // It fails only while the process exits.
        run_blocking(update).await.unwrap_or_default()
    }

    async fn advance(self: &Arc<Self>, to: Cursor) -> Cursor {
        let later = move |own: Cursor| Cursor {
            event: own.event.max(to.event),
            audit: own.audit.max(to.audit),
        };
        self.update(later).await
    }
}

pub(super) struct History {
    consensus: Consensus,
    peers: Peers,
    file: Arc<CursorFile>,
}

impl History {
    /// Loads the cursor, and answers the other managers for as long as it lives.
    pub fn new(consensus: Consensus, peers: Peers, data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let saved = serde_json::from_slice(&fs::read(&path).unwrap_or_default());
        let cursor = Mutex::new(saved.unwrap_or_default());
        let file = Arc::new(CursorFile { path, cursor });
        peers.answer(
            ConnectionKind::FORWARD,
            &file,
            |file, _, theirs: Cursor| async move { Ok(file.advance(theirs).await) },
        );
        Self {
            consensus,
            peers,
            file,
        }
    }

    /// Exports the events or the audit log whenever this manager leads.
    pub async fn export(&self, signal: TelemetrySignal, collector: Option<Collector>, resource: &Resource) {
        let Some(collector) = collector else { return };
        let mut exporter = Exporter::new(collector, signal);
        let mut leadership = self.consensus.watch_leadership();
        loop {
            let is_leader = leadership.borrow_and_update().is_some();
            tokio::select! {
                () = self.lead(signal, &mut exporter, resource), if is_leader => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn lead(&self, signal: TelemetrySignal, exporter: &mut Exporter, resource: &Resource) {
        let mut cursor = self.share(Cursor::default()).await;
        let Ok(revision) = self.consensus.read().await.map(|state| state.revision()) else {
            return sleep(POLL).await;
        };
        if cursor.event.revision.max(cursor.audit) > revision {
            // The cluster was recovered from an earlier state, so these revisions will be used again.
            let clamped = move |own: Cursor| Cursor {
                event: own.event.min(EventId::end_of(revision)),
                audit: own.audit.min(revision),
            };
            cursor = self.file.update(clamped).await;
        }
        loop {
            let mut records = Records::new(signal);
            let count = match signal {
                TelemetrySignal::Audit => {
                    read_audit(&self.consensus.state(), &mut cursor.audit, &mut records)
                }
                _ => read_events(&self.consensus.state(), &mut cursor.event, &mut records),
            };
            if count > 0 {
                exporter.deliver(Batch::new([(resource.clone(), records)])).await;
                self.share(cursor).await;
            }
            if count < BATCH_RECORDS {
                sleep(POLL).await;
            }
        }
    }

    /// Exchanges cursors with the other managers, and returns the latest.
    async fn share(&self, cursor: Cursor) -> Cursor {
        let mut latest = self.file.advance(cursor).await;
        let responses = self.peers.ask_others(&latest, PEER_TIMEOUT).await;
        for theirs in responses.answered.into_values() {
            latest = self.file.advance(theirs).await;
        }
        latest
    }
}

/// Adds the events that follow `after`, moves `after` past them, and returns their number.
fn read_events(state: &State, after: &mut EventId, records: &mut Records) -> usize {
    let events = state.events(Some(*after)).unwrap_or_else(|floor| {
        if *after != EventId::default() {
            tracing::warn!(%after, until = %floor, "events expired before they could be exported");
            // Their number is not known.
            otlp::count_lost(TelemetrySignal::Events, 1);
        }
        *after = floor;
        state.events(None).unwrap_or_default()
    });
    for event in events.iter().take(BATCH_RECORDS) {
        let view = EventView::from(&**event);
        let (name, what) = (
            view.name.as_ref().map_or("", Name::as_str),
            serde_json::json!(view.event),
        );
        let subject = format!("{} {name}", view.kind);
        let body = format!(
            "{} {}: {}",
            subject.trim_end(),
            what.as_str().unwrap_or(""),
            view.reason
        );
        let body = body.trim_end_matches([':', ' ']).to_owned();
        let attributes = attributes("event", &view);
        records.push(&LogRecord::new(
            view.at,
            severity(view.event),
            body.into(),
            attributes,
        ));
        *after = event.id;
    }
    events.len().min(BATCH_RECORDS)
}

fn severity(event: EventType) -> Severity {
    use EventType::*;
    match event {
        DataLost => Severity::Error,
        Suspect | Lost | Unhealthy | Failed | Unreachable | Opened | Cloned | CutOff | CrashLoop
        | Unschedulable | RolloutPaused | RolloutReverting | MigrationFailed | DrainPaused | DeadLetters
        | EmergencyStopped => Severity::Warn,
        _ => Severity::Info,
    }
}

/// Like [`read_events`], for the audit log.
fn read_audit(state: &State, after: &mut Revision, records: &mut Records) -> usize {
    let newest_first: Vec<_> = state
        .audit(None)
        .take_while(|one| one.revision > *after)
        .collect();
    for record in newest_first.iter().rev().take(BATCH_RECORDS) {
        let view = views::audit_record(record, state);
        let object = view.name.as_deref().or(view.object.as_deref()).unwrap_or("");
        let by = view.token_name.as_deref().or(view.container_name.as_deref());
        let change = format!("{} {object}", view.operation);
        let body = format!("{} by {}", change.trim_end(), by.unwrap_or("a removed container"));
        let attributes = attributes("audit", &view);
        records.push(&LogRecord::new(view.at, Severity::Info, body.into(), attributes));
        *after = record.revision;
    }
    newest_first.len().min(BATCH_RECORDS)
}

/// The fields of a record in the API, as the attributes `quorate.KIND.FIELD`.
fn attributes(kind: &str, view: &impl Serialize) -> Vec<KeyValue> {
    let Ok(Value::Object(fields)) = serde_json::to_value(view) else {
        return Vec::new();
    };
    let attribute = |(field, value): (String, Value)| {
        let key = format!("quorate.{kind}.{field}");
        match value {
            _ if field == "at" => None,
            Value::String(text) => Some(KeyValue::new(key, text)),
            other => Some(KeyValue::new(key, other.as_u64()?)),
        }
    };
    fields.into_iter().filter_map(attribute).collect()
}
