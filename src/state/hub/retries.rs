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
        hub::{DEFAULT_TTL_SECONDS, DeadReason, MailboxId, OrderingKey, RetryPolicy},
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
        let (policy, window) = match letter.message.timer {
            Some(_) => (self.timers?, self.timers?.timer_seconds),
            None => (self.messages?, self.messages?.message_seconds),
        };
        // Like the time to live, the window starts when the message becomes due or is resent.
        let ttl = letter.message.post.ttl_seconds.unwrap_or(DEFAULT_TTL_SECONDS);
        let age = self.now.since(letter.expires.before(seconds(ttl)));
        Some((policy, age < seconds(window)))
    }
}

impl State {
    pub(super) fn retries(&self, id: &MailboxId) -> Retries {
        let spec = self.owner(id).filter(|_| self.is_v3()).map(|agent| &agent.spec);
        let chosen = spec.and_then(|spec| spec.retry.as_deref().copied());
        let default = spec
            .filter(|spec| spec.mailbox.is_none())
            .map(|_| RetryPolicy::default());
        Retries {
            now: self.now,
            kept_until: self.retention_resumes_at(),
            timers: chosen.or(default),
            messages: chosen,
        }
    }
}

impl Mailbox {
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
        let Some((policy, _)) = schedule else { return };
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
