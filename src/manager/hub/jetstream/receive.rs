//! Receiving from streams. The state decides who gets what; this brings it the sequences, and the receiver the messages.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep, timeout_at};

use super::{NatsStream, check::REPEATS_KNOWN, nats::NatsMessage};
use crate::{
    consensus::DEADLINE,
    hub::{Hub, batch::ENTRY_BYTES},
    model::{
        Revision, Suspended, Timestamp,
        hub::{
            DEFAULT_TTL_SECONDS, Delivery, Fetch, FetchResult, HubCaller, HubError, MAX_BATCH, MailboxId,
            Message, NatsReading, OrderingKey, Sender, first_number_of,
        },
    },
    state::{Position, ResolvedCaller},
};

/// Between two looks at a stream while a receiver waits. All who wait at one manager share a look.
const POLL: Duration = Duration::from_millis(50);

/// After a look that has failed.
const LULL: Duration = Duration::from_millis(250);

/// For how long a receiver's other mail waits for an answer of NATS, about.
const PATIENCE: Duration = Duration::from_millis(50);

/// For how long one stream is read on before the others have their turn.
const TURN: Duration = Duration::from_secs(1);

/// The messages of a reading that may be handed out, by their sequences. With each comes whether it may be a copy.
type Live = BTreeMap<u64, (Message, bool)>;

/// The result of reading a stream.
enum ReadResult {
    Got(FetchResult),
    /// The position has changed, and more messages may be available.
    Moved,
    /// No message is available. Check again after this delay.
    Nothing(Duration),
}

impl NatsStream {
    /// Reads on from a position, about `count` messages. It is `None` where there is nothing to tell the state.
    async fn reading(
        &self,
        (id, position): (&MailboxId, &Position),
        fetch: &Fetch,
        count: u64,
        as_of: Instant,
    ) -> Result<Option<(NatsReading, Live)>, HubError> {
        let (ends, from) = (self.ends(as_of).await?, position.first());
        let mut reading = NatsReading {
            stream: self.settings.name.clone(),
            from,
            to: from.max(ends.first_seq),
            found: Vec::new(),
            dead: Vec::new(),
            max: fetch.max,
            after: fetch.after,
        };
        if reading.to > from {
            let (stream, count) = (&reading.stream, reading.to - from);
            tracing::warn!(%stream, mailbox = ?id, count, "NATS removed messages before a subscriber received them");
        }
        let mut stored = Vec::new();
        if reading.to <= ends.last_seq {
            let count = count + position.next.saturating_sub(reading.to);
            stored = self.read(reading.to, count.min(MAX_BATCH as u64)).await?;
        }
        let live = self.sort(stored, (id, position), &mut reading)?;
        Ok((reading.to > from).then_some((reading, live)))
    }

    /// Puts what was read into a reading, as far as one errand takes it.
    fn sort(
        &self,
        stored: Vec<NatsMessage>,
        (id, position): (&MailboxId, &Position),
        reading: &mut NatsReading,
    ) -> Result<Live, HubError> {
        let (first, now) = (
            first_number_of(&reading.stream),
            Timestamp::from(SystemTime::now()),
        );
        let (mut live, mut dead_bytes) = (Live::new(), 0);
        for NatsMessage { sequence, at, bytes } in stored {
            let (note, is_new) = (position.unsettled.get(&sequence), sequence >= position.next);
            let opened = if is_new || note.is_some() {
                self.signer.open(&bytes, id)
            } else {
                Ok(None)
            };
            if let Some(mut message) = opened.map_err(|_| {
                self.failed("a newer version of Quorate has written to it: upgrade this manager")
            })? {
                if is_new && live.len() >= reading.max as usize || dead_bytes >= ENTRY_BYTES {
                    break;
                }
                let series = OrderingKey((u64::from(message.series.rank()) << 62) | first);
                (message.number, message.series) = (first + sequence, series);
                let ttl = message.post.ttl_seconds.unwrap_or(DEFAULT_TTL_SECONDS);
                let is_expired = message.at.after(Duration::from_secs(ttl.into())) <= now;
                reading.found.push(sequence);
                if is_expired || note.is_some_and(|note| note.doom.is_some()) {
                    dead_bytes += message.post.bytes();
                    reading.dead.push(Arc::new(message));
                } else {
                    // Whoever reads the stream can write a message to it again.
                    let is_late = at.is_none_or(|at| at.since(message.at) > REPEATS_KNOWN / 2);
                    live.insert(sequence, (message, is_late));
                }
            }
            reading.to = sequence + 1;
        }
        Ok(live)
    }
}

impl Hub {
    /// Fills an empty answer from a stream, with all in view that was accepted before `began`. Says when to look again, unless
    /// a change of the receiver's mailbox will tell.
    pub(in crate::hub) async fn receive_from_nats(
        &self,
        (caller, who): (&HubCaller, &ResolvedCaller),
        fetch: &Fetch,
        began: Instant,
        fetched: &mut FetchResult,
    ) -> Result<Option<Instant>, HubError> {
        let streams = &self.streams.0;
        let Some(id) = who.mailboxes.last().filter(|_| !streams.is_empty()) else {
            return Ok(None);
        };
        // The original's agents handle these messages too.
        if self.consensus.objects().settings().suspends(Suspended::JetStream) {
            return Ok(Some(Instant::now() + POLL));
        }
        // A busy stream must not keep the others waiting.
        let (start, mut pause) = (rand::random_range(0..streams.len()), None::<Duration>);
        for stream in streams.iter().cycle().skip(start).take(streams.len()) {
            let (now, mut count) = (Instant::now(), u64::from(fetch.max) + 16);
            let as_of = now.checked_sub(POLL).map_or(began, |lately| lately.max(began));
            let is_free = |position: &Arc<Position>| position.is_free_for(who, fetch.after);
            while let Some(position) = self.position(id, stream).filter(is_free) {
                let read = tokio::select! {
                    biased;
                    read = stream.reading((id, &position), fetch, count, as_of) => read,
                    () = self.other_mail(who, fetch.after) => return Ok(Some(Instant::now())),
                };
                let next = match self.take_read(stream, caller, (id, &position), read).await? {
                    ReadResult::Got(got) => {
                        *fetched = got;
                        return Ok(None);
                    }
                    ReadResult::Moved if now.elapsed() < TURN && !self.has_other_mail(who, fetch.after) => {
                        count = (8 * count).min(MAX_BATCH as u64);
                        continue;
                    }
                    ReadResult::Moved => Duration::ZERO,
                    ReadResult::Nothing(next) => next,
                };
                pause = Some(pause.map_or(next, |pause| pause.min(next)));
                break;
            }
        }
        Ok(pause.map(|pause| Instant::now() + pause))
    }

    fn position(&self, id: &MailboxId, stream: &NatsStream) -> Option<Arc<Position>> {
        self.consensus
            .objects()
            .position(id, &stream.settings.name)
            .cloned()
    }

    /// Whether something waits for a receiver that does not come from a stream.
    fn has_other_mail(&self, who: &ResolvedCaller, after: Option<u64>) -> bool {
        self.consensus.objects().has_mail(who, after)
            || matches!(who.sender, Sender::Replica(replica) if self.transients.has_some_for(replica))
    }

    /// Ends when such mail has come while NATS is slow. A server that is cut off says nothing for seconds.
    async fn other_mail(&self, who: &ResolvedCaller, after: Option<u64>) {
        loop {
            sleep(PATIENCE).await;
            if self.has_other_mail(who, after) {
                return;
            }
        }
    }

    /// Has the state decide on what was read. A stream that is away is no error: the receiver has other mail to wait for.
    async fn take_read(
        &self,
        stream: &NatsStream,
        caller: &HubCaller,
        (id, before): (&MailboxId, &Position),
        read: Result<Option<(NatsReading, Live)>, HubError>,
    ) -> Result<ReadResult, HubError> {
        let (reading, mut live) = match read {
            Ok(Some(read)) => read,
            Ok(None) => return Ok(ReadResult::Nothing(POLL)),
            Err(why) => {
                tracing::debug!("{why}");
                return Ok(ReadResult::Nothing(LULL));
            }
        };
        let (taken, revision) = self.receives.submit(caller, reading).await?;
        // Where it fails the answer counts as lost: the receiver's next call gets the same messages.
        self.consensus
            .at_least(revision, Instant::now() + DEADLINE)
            .await?;
        let Some(position) = self.position(id, stream) else {
            return Ok(ReadResult::Nothing(POLL));
        };
        let handed_out = taken
            .cursor
            .into_iter()
            .flat_map(|cursor| position.handed_out(cursor));
        let deliveries: Vec<_> = handed_out
            .map_while(|(sequence, note)| {
                let (message, is_late) = live.remove(&sequence)?;
                let deliveries = note.deliveries.saturating_add(is_late.into());
                Some(Delivery {
                    message: Arc::new(message),
                    deliveries,
                    attempts: note.attempts,
                })
            })
            .collect();
        Ok(match deliveries.is_empty() {
            false => ReadResult::Got(FetchResult { deliveries, ..taken }),
            true if *position == *before => ReadResult::Nothing(POLL),
            true => ReadResult::Moved,
        })
    }

    /// Makes dead letters of what a receiver has just refused for the last time. What fails here is done by its next receive.
    pub(in crate::hub) async fn bury_from_nats(&self, caller: &HubCaller, revision: Revision) {
        let began = Instant::now();
        let _ = self.consensus.at_least(revision, began + DEADLINE).await;
        let who = self.consensus.objects().resolve_caller(caller);
        let Some(id) = who.ok().and_then(|mut who| who.mailboxes.pop()) else {
            return;
        };
        let fetch = Fetch {
            ack: Vec::new(),
            max: 0,
            after: None,
        };
        let is_doomed =
            |position: &Arc<Position>| position.unsettled.values().any(|note| note.doom.is_some());
        for stream in &self.streams.0 {
            while let Some(position) = self.position(&id, stream).filter(is_doomed)
                && let Ok(read) =
                    timeout_at(began + TURN, stream.reading((&id, &position), &fetch, 0, began)).await
                && let Ok(ReadResult::Moved) = self.take_read(stream, caller, (&id, &position), read).await
                && began.elapsed() < TURN
            {}
        }
    }
}
