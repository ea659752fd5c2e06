//! Following what changes, from manager to manager: a config, or all events.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{
    Response,
    header::{HeaderName, HeaderValue},
};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::{
    Client, ClientError,
    request::{
        lenient::decode,
        options::EventFilter,
        send::{Outgoing, refused},
    },
    types::{ConfigValue, EventView, LogLine},
};
use crate::model::{NoteKind, OutputSource, Timestamp, sentences};

/// A manager sends something at least every 15 s; after this silence the connection is given up.
const SILENCE: Duration = Duration::from_secs(40);

/// The pause before a broken stream is taken up again.
const PAUSE: Duration = Duration::from_millis(100);

/// The longest line an event may have: a 256 KiB value, escaped at worst sixfold, and some words.
const MAX_EVENT_BYTES: usize = 2 << 20;

/// What was told of a config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigEvent {
    /// It has this value.
    Put(ConfigValue),
    /// It does not exist.
    Deleted(ConfigValue),
}

/// A config being followed. Streams that break are taken up again where they ended.
#[derive(Debug)]
pub struct ConfigWatch(Feed);

/// Events being followed, each once and none left out. Streams that break are taken up again where they ended.
#[derive(Debug)]
pub struct EventWatch(Feed);

/// Which of a replica's output is wanted.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogFilter {
    /// Which replica; the first without one.
    pub replica: Option<u32>,
    /// Go on over restarts and moves, until the replica has ended.
    pub follow: bool,
    /// The log of the last placement that has ended.
    pub previous: bool,
    /// Only from this time on.
    pub since: Option<Timestamp>,
    /// Only so many of the lines that are there already.
    pub tail: Option<u64>,
}

/// A replica's log, each line once. Streams that break are taken up again where they ended, with a note.
#[derive(Debug)]
pub struct Logs {
    feed: Feed,
    /// What follows that note.
    held: Option<LogLine>,
}

impl Logs {
    /// The next line, or `None` at the end. Waits for managers to come back as long as it takes.
    ///
    /// # Errors
    /// As [`ConfigWatch::next`].
    pub async fn next(&mut self) -> Result<Option<LogLine>, ClientError> {
        if self.held.is_some() {
            return Ok(self.held.take());
        }
        let message = self.feed.next().await?;
        if message.event.as_deref() == Some("end") {
            return Ok(None);
        }
        let mut line: LogLine = message.read()?;
        // A manager of 0.4.0 sends no kind.
        if line.source == OutputSource::Note && line.kind.is_none() {
            line.kind = Some(sentences::read_note(line.text.as_bytes()));
        }
        if !std::mem::take(&mut self.feed.broke) {
            return Ok(Some(line));
        }
        let at = self.held.insert(line).at;
        let text = "the connection to a manager broke, and the log goes on where it was";
        Ok(Some(LogLine::note(at, NoteKind::Reconnected, text)))
    }
}

impl Client {
    /// Reads what a replica has printed. Fails only when the first request does.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn agent_logs(&self, name: &str, filter: LogFilter) -> Result<Logs, ClientError> {
        let request = Outgoing::read(format!("{}/logs", super::resources::at("agents", name)))
            .query("replica", filter.replica)
            .query("follow", Some(filter.follow))
            .query("previous", Some(filter.previous))
            .query("since", filter.since.map(|since| since.0))
            .query("tail", filter.tail);
        Ok(Logs {
            feed: Feed::open(self, request).await?,
            held: None,
        })
    }

    /// Follows a config: its latest value, now and whenever there is a later one, in order and none twice. Of changes that
    /// follow each other closely only the last is told. Fails only when the first request does.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn watch_config(&self, name: &str) -> Result<ConfigWatch, ClientError> {
        let request = Outgoing::read(super::resources::at("configs", name));
        Ok(ConfigWatch(
            Feed::open(self, request.query("watch", Some(true))).await?,
        ))
    }

    /// Follows events: those after `filter.after`, or from now on. Fails only when the first request does.
    ///
    /// # Errors
    /// [`ClientError`]; `events_gone` when what follows `after` is not kept any more.
    pub async fn watch_events(&self, filter: &EventFilter) -> Result<EventWatch, ClientError> {
        let request = filter.on(Outgoing::read("/api/v1/events"));
        Ok(EventWatch(
            Feed::open(self, request.query("watch", Some(true))).await?,
        ))
    }
}

impl ConfigWatch {
    /// The next event. Waits for managers to come back as long as it takes.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when the managers no longer let it watch, [`ClientError::Answer`]
    /// when what they send is no stream of events.
    pub async fn next(&mut self) -> Result<ConfigEvent, ClientError> {
        loop {
            let message = self.0.next().await?;
            match message.event.as_deref() {
                Some("put") => return Ok(ConfigEvent::Put(message.read()?)),
                Some("delete") => return Ok(ConfigEvent::Deleted(message.read()?)),
                _ => {}
            }
        }
    }
}

impl EventWatch {
    /// The next event. Waits for managers to come back as long as it takes.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when the managers no longer let it watch or, with `events_gone`, when it was away for
    /// so long that what it missed is not kept any more; [`ClientError::Answer`] when what they send is no stream of
    /// events.
    pub async fn next(&mut self) -> Result<EventView, ClientError> {
        loop {
            let message = self.0.next().await?;
            if message.event.is_none() {
                return message.read();
            }
        }
    }
}

/// One message of a stream.
pub(super) struct Message {
    pub event: Option<String>,
    data: String,
}

impl Message {
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        decode(self.data.as_bytes()).map_err(|error| ClientError::Answer(error.to_string()))
    }
}

/// A stream of server-sent events that survives its managers.
#[derive(Debug)]
pub(super) struct Feed {
    client: Client,
    request: Outgoing,
    /// The id of the last message.
    last: Option<HeaderValue>,
    stream: Option<Response>,
    read: Vec<u8>,
    /// Whether a stream has broken since this was last looked at.
    broke: bool,
}

impl Feed {
    pub async fn open(client: &Client, request: Outgoing) -> Result<Self, ClientError> {
        let mut feed = Self {
            client: client.clone(),
            request,
            last: None,
            stream: None,
            read: Vec::new(),
            broke: false,
        };
        feed.dial().await?;
        Ok(feed)
    }

    async fn dial(&mut self) -> Result<(), ClientError> {
        let mut request = self.request.clone();
        if let Some(id) = &self.last {
            request = request.header(HeaderName::from_static("last-event-id"), id.clone());
        }
        let response = self.client.send(&request).await?;
        if response.status().as_u16() >= 400 {
            return Err(refused(response).await);
        }
        self.read.clear();
        self.stream = Some(response);
        Ok(())
    }

    async fn next(&mut self) -> Result<Message, ClientError> {
        loop {
            if let Some(message) = self.next_or_gap().await? {
                return Ok(message);
            }
        }
    }

    /// The next message, or `None` once a stream that broke has been taken up again.
    pub async fn next_or_gap(&mut self) -> Result<Option<Message>, ClientError> {
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            match self.more().await {
                Some(bytes) if self.read.len() + bytes.len() > MAX_EVENT_BYTES => {
                    return Err(ClientError::Answer("an event exceeds the size limit".into()));
                }
                Some(bytes) => self.read.extend_from_slice(&bytes),
                None => {
                    self.redial().await?;
                    if self.stream.is_some() {
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// More of the stream; `None` when it has ended or broken.
    async fn more(&mut self) -> Option<Bytes> {
        let stream = self.stream.as_mut()?;
        timeout(SILENCE, stream.chunk()).await.ok()?.ok()?
    }

    async fn redial(&mut self) -> Result<(), ClientError> {
        (self.stream, self.broke) = (None, true);
        sleep(PAUSE).await;
        match self.dial().await {
            Err(error) if error.is_passing() => Ok(()),
            other => other,
        }
    }

    /// Takes the first whole message out of what was read; comments are left out.
    fn take(&mut self) -> Result<Option<Message>, ClientError> {
        while let Some(end) = self.read.windows(2).position(|two| two == b"\n\n") {
            let block: Vec<u8> = self.read.drain(..end + 2).collect();
            let block = String::from_utf8(block)
                .map_err(|_| ClientError::Answer("an event is not valid UTF-8".into()))?;
            let field = |name: &str| block.lines().find_map(|line| line.strip_prefix(name));
            let Some(data) = field("data: ") else { continue };
            let message = Message {
                event: field("event: ").map(str::to_owned),
                data: data.to_owned(),
            };
            if let Some(id) = field("id: ").and_then(|id| HeaderValue::try_from(id).ok()) {
                self.last = Some(id);
            }
            return Ok(Some(message));
        }
        Ok(None)
    }
}
