//! Receiving messages, and settling them.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::{Hub, misunderstood};
use crate::{
    command::Errand,
    consensus::DEADLINE,
    model::hub::{FIRST_IN_NATS, Fetch, Fetched, HubAnswer, HubError, Party, Sender, Verdict, is_transient},
};

impl Hub {
    /// Waits until there are messages, and takes them. An empty answer is linearizable: what was accepted before the call is not there.
    pub(super) async fn receive(
        &self,
        party: &Party,
        mut fetch: Fetch,
        wait: Duration,
    ) -> Result<Fetched, HubError> {
        let began = Instant::now();
        let deadline = began + wait;
        fetch.ack.retain(|number| !is_transient(*number));
        let mailboxes = self.look(|state| state.correspondent(party)).await?.mailboxes;
        let waiter = self.waiters.enter(mailboxes);
        let (mut unknown, mut is_fresh) = (Vec::new(), false);
        loop {
            let looked = self.look(|state| {
                let who = state.correspondent(party)?;
                Ok((state.has_mail(&who, fetch.after), who))
            });
            let (has_mail, who) = looked.await?;
            let mut fetched = Fetched::default();
            if has_mail || !fetch.ack.is_empty() {
                let ack = std::mem::take(&mut fetch.ack);
                fetched = self.fetch(party, Fetch { ack, ..fetch }).await?;
                unknown.append(&mut fetched.unknown);
                is_fresh = true;
            }
            if let (Sender::Replica(replica), true) = (who.sender, who.receives) {
                self.transients
                    .take(replica, fetch.max as usize, &mut fetched.deliveries);
            }
            let mut look_again = None;
            if fetched.deliveries.is_empty() && !self.streams.is_empty() {
                look_again =
                    Box::pin(self.receive_from_nats((party, &who), &fetch, began, &mut fetched)).await?;
            }
            let is_over = Instant::now() >= deadline;
            if !fetched.deliveries.is_empty() || is_over && is_fresh {
                self.consensus.objects().mark_recovered(&mut fetched.deliveries);
                let cursor = fetched.cursor.or(fetch.after);
                return Ok(Fetched {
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

    async fn fetch(&self, party: &Party, fetch: Fetch) -> Result<Fetched, HubError> {
        let (HubAnswer::Fetched(mut fetched), revision) =
            self.receives.run_errand(party, Errand::Fetch(fetch)).await?
        else {
            return Err(misunderstood());
        };
        if fetched.deliveries.is_empty() {
            // Before that, this manager's state may show mail that is gone.
            let _ = self.consensus.at_least(revision, Instant::now() + DEADLINE).await;
        }
        for delivery in &mut fetched.deliveries {
            // Where it fails the answer counts as lost: the receiver's next call gets the same letters.
            self.payloads.load(delivery).await?;
        }
        Ok(fetched)
    }

    pub(super) async fn settle(
        &self,
        party: &Party,
        mut numbers: Vec<u64>,
        verdict: Verdict,
    ) -> Result<Fetched, HubError> {
        // A receiver need not tell the two kinds apart.
        numbers.retain(|number| !is_transient(*number));
        if numbers.is_empty() {
            return self
                .look(|state| state.correspondent(party))
                .await
                .map(|_| Fetched::default());
        }
        let may_bury =
            matches!(verdict, Verdict::Nack { .. }) && numbers.iter().any(|number| *number >= FIRST_IN_NATS);
        let (HubAnswer::Fetched(settled), revision) = self
            .receives
            .run_errand(party, Errand::Settle(numbers, verdict))
            .await?
        else {
            return Err(misunderstood());
        };
        if may_bury {
            Box::pin(self.bury_from_nats(party, revision)).await;
        }
        Ok(settled)
    }
}
