//! Decides what follows a failed attempt: a retry, with its delay, or a dead letter.

use smol_str::SmolStr;

use super::{
    Mailbox,
    mailbox::{EntryEvent, EntryEvents, Hold, MailboxEntry, Stage, WITHDRAWN},
    send::seconds,
};
use crate::{
    State,
    model::{
        Timestamp,
        hub::{DEFAULT_TTL_SECONDS, DeadReason, MailboxId, MailboxPolicy, OrderingKey, RetryPolicy},
    },
};

/// The retry schedules of a mailbox, and the current log time. Without a schedule, only `max_attempts` counts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retries {
    pub now: Timestamp,
    /// Messages with the default time to live do not expire before this.
    pub kept_until: Timestamp,
    timers: Option<RetryPolicy>,
    messages: Option<RetryPolicy>,
    /// The schedule's delays begin after this many failed attempts. Until then, the reader of an inbox chooses its own.
    delayed_from: u32,
}

/// A failed attempt.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub why: SmolStr,
    /// The time of the retry, if the receiver chose it.
    pub retry_at: Option<Timestamp>,
    retries: Retries,
}

impl Retries {
    pub(super) fn failure(self, why: impl Into<SmolStr>, delay_seconds: u32) -> Failure {
        Failure {
            why: why.into(),
            retry_at: (delay_seconds > 0).then(|| self.now.after(seconds(delay_seconds))),
            retries: self,
        }
    }

    /// The schedule of a message, and whether it has time left.
    fn schedule(self, letter: &MailboxEntry) -> Option<(RetryPolicy, bool)> {
        let post = &letter.message.post;
        // Like the time to live, the window starts when the message becomes due or is resent.
        let ttl = post.ttl_seconds.unwrap_or(DEFAULT_TTL_SECONDS);
        let mut age = self.now.since(letter.expires.before(seconds(ttl)));
        if letter.message.timer.is_some() {
            return self
                .timers
                .map(|policy| (policy, age < seconds(policy.timer_seconds)));
        }
        let policy = self.messages?;
        if policy.is_by_kind() {
            // A message that has waited for a stopped agent, or behind a backlog, still gets all of its attempts.
            age = age.min(policy.total_delay(letter.attempts));
        }
        Some((policy, age < seconds(policy.window_seconds(post))))
    }

    /// The time of the next attempt of a message in JetStream, or `None` if it has no attempt left.
    ///
    /// The state does not have the message, so its window is measured by the delays. A stream is one series, whatever the
    /// ordering keys, so `message_seconds` applies.
    pub(super) fn next_in_stream(
        self,
        attempts: u32,
        policy: MailboxPolicy,
        delay_seconds: u32,
    ) -> Option<Timestamp> {
        let schedule = self
            .messages
            .filter(|one| one.is_by_kind() && attempts >= self.delayed_from);
        let scheduled = schedule.map(|one| one.delay(attempts)).unwrap_or_default();
        let chosen = seconds(delay_seconds);
        if attempts < policy.max_attempts {
            return Some(self.now.after(if chosen.is_zero() { scheduled } else { chosen }));
        }
        let has_time = schedule.is_some_and(|one| one.total_delay(attempts) < seconds(one.message_seconds));
        has_time.then(|| self.now.after(chosen.max(scheduled)))
    }
}

impl State {
    pub(super) fn retries(&self, id: &MailboxId) -> Retries {
        let spec = self.owner(id).filter(|_| self.is_v3()).map(|agent| &agent.spec);
        let chosen = spec.and_then(|spec| spec.retry.as_deref().copied());
        let inbox = (self.is_v5() && matches!(id, MailboxId::Inbox(_))).then(|| self.policy_of(id));
        let inbox = inbox.filter(|policy| !policy.limits_attempts());
        let default = spec
            .filter(|spec| spec.mailbox.is_none())
            .map(|_| RetryPolicy::default());
        Retries {
            now: self.now,
            kept_until: self.retention_resumes_at(),
            timers: chosen.or(default),
            messages: chosen.or(inbox.map(|_| RetryPolicy::STANDARD)),
            delayed_from: inbox.map_or(0, |policy| policy.max_attempts),
        }
    }

    /// The mailboxes with a message that has failed `max_attempts` times, and is still being retried.
    pub fn retrying_mailboxes(&self) -> impl Iterator<Item = &MailboxId> {
        let pending = self.index.hub.due.iter().map(|(_, id)| id);
        pending.filter(|id| self.mailbox(id).is_some_and(|mailbox| mailbox.is_retrying()))
    }
}

impl Mailbox {
    fn is_retrying(&self) -> bool {
        let mut heads = self.held_series().filter_map(|series| self.queue(series).next());
        let mut streamed = self.positions.values().flat_map(|one| one.unsettled.values());
        let most = self.policy.max_attempts;
        heads.any(|(_, letter)| letter.attempts >= most) || streamed.any(|one| one.attempts >= most)
    }

    /// Counts a failed attempt of a queued message whose series nobody holds.
    pub(super) fn fail(&mut self, number: u64, failure: &Failure, fates: &mut EntryEvents) {
        let most = self.policy.max_attempts;
        let Some(letter) = self.change(number, |letter| {
            letter.attempts += 1;
            letter.failure = failure.why.clone();
        }) else {
            return;
        };
        if letter.expires == WITHDRAWN {
            return self.end(number, EntryEvent::Acknowledged, fates);
        }
        let schedule = failure.retries.schedule(letter);
        if letter.attempts >= most && schedule.is_none_or(|(_, has_time)| !has_time) {
            return self.end(number, EntryEvent::Dead(DeadReason::Attempts), fates);
        }
        let Some((policy, _)) = schedule.filter(|_| letter.attempts >= failure.retries.delayed_from) else {
            return;
        };
        let scheduled = failure.retries.now.after(policy.delay(letter.attempts));
        let (until, series) = (failure.retry_at.unwrap_or(scheduled), letter.message.series);
        if letter.message.timer.is_none() {
            self.rest(series, until);
        } else if let Some(letter) = self.take_out(number) {
            let stage = Stage::Delayed(until);
            self.put(number, MailboxEntry { stage, ..letter });
        }
    }

    /// Delivers nothing of a series until a time.
    pub(super) fn rest(&mut self, series: OrderingKey, until: Timestamp) {
        let (by, cursor, out) = (None, 0, 0);
        self.set_hold(
            series,
            Some(Hold {
                by,
                cursor,
                out,
                until,
            }),
        );
    }
}
