//! Receiving messages, and settling them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    Hub, misunderstood,
    ops::Withdraw,
    payload::{LOAD_TIMEOUT, LoadError},
    waiters::Waiter,
};
use crate::{
    consensus::DEADLINE,
    model::hub::{
        Address, Delivery, Disposition, FIRST_IN_NATS, Fetch, FetchResult, HubCaller, HubError, OrderingKey,
        Sender, StateValue, is_transient,
        request::{Settle, SettleResult},
    },
    state::ResolvedCaller,
};

/// A receive that acknowledges fewer messages than this is never delayed.
const LINGER_ACKS: u64 = 16;
/// The number of messages at which the fixed cost of their log entry is a small share.
const LINGER_MESSAGES: u64 = 128;
/// The longest delay of a receive.
const LINGER_TIMEOUT: Duration = Duration::from_millis(3);

/// Briefly delays a receiver that keeps up with a fast stream of messages, so that it needs fewer log entries.
///
/// Such a receiver acknowledges many messages, but fewer than it asks for. `stored` counts all messages in its mailboxes. Those
/// that are delayed or held by other receivers can only shorten the wait.
async fn linger(fetch: &Fetch, waiter: &Waiter<'_>, stored: impl Fn() -> u64) {
    let (acks, wanted) = (fetch.ack.len() as u64, LINGER_MESSAGES.min(u64::from(fetch.max)));
    if !(LINGER_ACKS..wanted).contains(&acks) {
        return;
    }
    let filled = async {
        while stored() < acks + wanted {
            waiter.changed().await;
        }
    };
    let _ = timeout(LINGER_TIMEOUT, filled).await;
}

impl Hub {
    /// Waits until there are messages, and takes them. An empty answer is linearizable: what was accepted before the call is not there.
    pub(super) async fn receive(
        &self,
        caller: &HubCaller,
        mut fetch: Fetch,
        wait: Duration,
    ) -> Result<FetchResult, HubError> {
        let began = Instant::now();
        let deadline = began + wait;
        fetch.ack.retain(|number| !is_transient(*number));
        let mailboxes = self.look(|state| state.resolve_caller(caller)).await?.mailboxes;
        let waiter = self.waiters.enter(mailboxes);
        // Messages in JetStream are not counted in mailboxes.
        if self.streams.is_empty() {
            linger(&fetch, &waiter, || self.stored_messages(&waiter)).await;
        }
        let (mut unknown, mut is_fresh) = (Vec::new(), false);
        loop {
            let looked = self.look(|state| {
                let who = state.resolve_caller(caller)?;
                Ok((state.has_mail(&who, fetch.after), who))
            });
            let (has_mail, who) = looked.await?;
            let mut fetched = FetchResult::default();
            if has_mail || !fetch.ack.is_empty() {
                let ack = std::mem::take(&mut fetch.ack);
                fetched = self.fetch(caller, Fetch { ack, ..fetch }).await?;
                unknown.append(&mut fetched.unknown);
                is_fresh = true;
            }
            if fetched
                .deliveries
                .iter()
                .any(|one| one.message.post.blob.is_some() || has_packed_state(one))
            {
                Box::pin(self.load_payloads(caller, &who, &mut fetched)).await?;
                if fetched.deliveries.is_empty() && Instant::now() < deadline + DEADLINE {
                    // Other messages may wait behind those that were withdrawn.
                    continue;
                }
            }
            if let (Sender::Replica(replica), true) = (who.sender, who.receives) {
                self.transients
                    .take(replica, fetch.max as usize, &mut fetched.deliveries);
            }
            let mut look_again = None;
            if fetched.deliveries.is_empty() && !self.streams.is_empty() {
                look_again =
                    Box::pin(self.receive_from_nats((caller, &who), &fetch, began, &mut fetched)).await?;
            }
            let is_over = Instant::now() >= deadline;
            if !fetched.deliveries.is_empty() || is_over && is_fresh {
                self.consensus.objects().mark_recovered(&mut fetched.deliveries);
                let cursor = fetched.cursor.or(fetch.after);
                return Ok(FetchResult {
                    cursor,
                    unknown,
                    ..fetched
                });
            }
            if is_over {
                self.consensus.read().await?;
                is_fresh = true;
            } else {
                let _ = timeout_at(
                    look_again.map_or(deadline, |at| at.min(deadline)),
                    waiter.changed(),
                )
                .await;
            }
        }
    }

    fn stored_messages(&self, waiter: &Waiter<'_>) -> u64 {
        let state = self.consensus.objects();
        let mailboxes = waiter.mailboxes().iter().filter_map(|id| state.mailbox(id));
        mailboxes.map(|one| one.usage().messages).sum()
    }

    async fn fetch(&self, caller: &HubCaller, fetch: Fetch) -> Result<FetchResult, HubError> {
        let (fetched, revision) = self.receives.submit(caller, fetch).await?;
        if fetched.deliveries.is_empty() {
            // Before that, this manager's state may show mail that is gone.
            let _ = self.consensus.at_least(revision, Instant::now() + DEADLINE).await;
        }
        Ok(fetched)
    }

    /// Loads the large payloads of an answer, and withdraws the messages that cannot be delivered. After an error the whole answer
    /// counts as lost, and the receiver's next call gets the same letters.
    async fn load_payloads(
        &self,
        caller: &HubCaller,
        who: &ResolvedCaller,
        fetched: &mut FetchResult,
    ) -> Result<(), HubError> {
        let within = self.load_timeout(who);
        let loads: Vec<_> = fetched
            .deliveries
            .iter_mut()
            .map(|one| self.load_delivery(one, within))
            .collect();
        let results = join_all(loads).await;
        let Some(error) = results.iter().find_map(|result| result.as_ref().err()) else {
            return Ok(());
        };
        tracing::warn!(receiver = %who.from, %error, "a message was not delivered");
        let (mut lost, mut deferred, mut blocked) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (delivery, result) in std::mem::take(&mut fetched.deliveries).into_iter().zip(results) {
            match result {
                Ok(()) if !blocked.contains(&queue_of(&delivery)) => fetched.deliveries.push(delivery),
                Err(LoadError::Lost) => lost.push(delivery.message.number),
                _ => {
                    blocked.insert(queue_of(&delivery));
                    deferred.push(delivery.message.number);
                }
            }
        }
        let cursor = fetched.cursor.ok_or_else(misunderstood)?;
        let ((), revision) = self
            .receives
            .submit(
                caller,
                Withdraw {
                    cursor,
                    lost,
                    deferred,
                },
            )
            .await?;
        // The caller looks for more mail in this manager's state.
        let _ = self.consensus.at_least(revision, Instant::now() + DEADLINE).await;
        Ok(())
    }

    /// A message whose key's state is lost is deferred, not dead: it can be handled once an operator has replaced the state.
    async fn load_delivery(&self, delivery: &mut Delivery, within: Duration) -> Result<(), LoadError> {
        let began = Instant::now();
        if has_packed_state(delivery)
            && let Some(state) = &mut Arc::make_mut(&mut delivery.message).state
        {
            self.load_state_within(&mut state.value, within).await?;
        }
        self.payloads
            .load(delivery, within.saturating_sub(began.elapsed()))
            .await
    }

    /// The acknowledgement deadline runs while payloads are loaded, so loading may use half of it at most.
    fn load_timeout(&self, who: &ResolvedCaller) -> Duration {
        let state = self.consensus.objects();
        let mailboxes = who.mailboxes.iter().filter_map(|id| state.mailbox(id));
        mailboxes.fold(LOAD_TIMEOUT, |shortest, one| {
            shortest.min(Duration::from_secs(one.policy.ack_seconds.into()) / 2)
        })
    }

    pub(super) async fn settle(
        &self,
        caller: &HubCaller,
        mut numbers: Vec<u64>,
        verdict: Disposition,
    ) -> Result<SettleResult, HubError> {
        // A receiver need not tell the two kinds apart.
        numbers.retain(|number| !is_transient(*number));
        if numbers.is_empty() {
            return self
                .look(|state| state.resolve_caller(caller))
                .await
                .map(|_| SettleResult::default());
        }
        let may_bury = matches!(verdict, Disposition::Nack { .. })
            && numbers.iter().any(|number| *number >= FIRST_IN_NATS);
        let (settled, revision) = self.receives.submit(caller, Settle(numbers, verdict)).await?;
        if may_bury {
            Box::pin(self.bury_from_nats(caller, revision)).await;
        }
        Ok(settled)
    }
}

fn has_packed_state(delivery: &Delivery) -> bool {
    let state = delivery.message.state.as_ref();
    state.is_some_and(|state| matches!(state.value, StateValue::Packed(..)))
}

/// Messages of one answer must stay in order if they have the same series and come from the same mailbox.
fn queue_of(delivery: &Delivery) -> (OrderingKey, bool) {
    let message = &delivery.message;
    let is_for_replica = matches!(
        message.post.to,
        Address::Replica(..) | Address::Container(_) | Address::All
    );
    (message.series, is_for_replica)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt;

    use super::*;
    use crate::{
        hub::waiters::Waiters,
        model::{AgentId, hub::MailboxId},
    };

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_receiver_without_a_backlog_lingers() {
        let (waiters, mailbox) = (Waiters::default(), MailboxId::Agent(AgentId(1)));
        let waiter = waiters.enter(vec![mailbox.clone()]);
        let fetch = |acks: u64, max: u32| Fetch {
            ack: (0..acks).collect(),
            max,
            after: None,
        };
        for (acks, max, stored) in [
            (0, 1000, 1),
            (15, 1000, 15),
            (128, 1000, 128),
            (32, 32, 32),
            (32, 50, 82),
        ] {
            let call = fetch(acks, max);
            assert!(linger(&call, &waiter, || stored).now_or_never().is_some());
        }

        let (call, stored) = (fetch(32, 1000), Cell::new(159_u64));
        let mut lingering = Box::pin(linger(&call, &waiter, || stored.get()));
        assert!(lingering.as_mut().now_or_never().is_none());
        stored.set(160);
        waiters.wake([&mailbox]);
        assert!(lingering.now_or_never().is_some());

        // The wait also ends if no more messages arrive.
        let idle = linger(&call, &waiter, || 32);
        assert!(timeout(LINGER_TIMEOUT * 2, idle).await.is_ok());
    }
}
