//! The timer firings in a mailbox. They are indexed separately, so that a burst of them neither fills the mailbox nor delays its
//! other messages.

use imbl::OrdSet;

use super::super::{Usage, mailbox::Head};
use crate::model::hub::{MailboxPolicy, Message, OrderingKey};

/// While more series than this have only firings to deliver, other messages go first.
const BURST: usize = 32;

/// In a burst, every so many deliveries still follow the order of arrival, so that the firings are not starved.
const IN_ORDER_EVERY: u64 = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::hub) struct Firings {
    /// All firings, including those that wait for a retry.
    numbers: OrdSet<(OrderingKey, u64)>,
    /// The deliverable series that begin and end with a firing.
    pub ready: OrdSet<Head>,
    usage: Usage,
}

impl Firings {
    pub(in crate::hub) fn add(&mut self, number: u64, message: &Message) {
        if message.timer.is_some() {
            self.numbers.insert((message.series, number));
            self.usage = self.usage + Usage::of(message);
        }
    }

    pub(in crate::hub) fn remove(&mut self, number: u64, message: &Message) {
        if message.timer.is_some() {
            self.numbers.remove(&(message.series, number));
            self.usage = self.usage - Usage::of(message);
        }
    }

    pub(in crate::hub) fn contains(&self, entry: &(OrderingKey, u64)) -> bool {
        self.numbers.contains(entry)
    }

    /// The numbers of a series' firings.
    pub(in crate::hub) fn of(&self, series: OrderingKey) -> impl Iterator<Item = u64> {
        let all = self.numbers.range((series, 0)..=(series, u64::MAX));
        all.map(|(_, number)| *number)
    }

    /// Whether other messages go first in the delivery with this sequence number.
    pub(in crate::hub) fn give_way(&self, delivery: u64) -> bool {
        self.ready.len() > BURST && delivery % IN_ORDER_EVERY != IN_ORDER_EVERY - 1
    }

    /// Whether they use half of the mailbox.
    pub(in crate::hub) fn have_their_share(&self, policy: MailboxPolicy) -> bool {
        2 * self.usage.messages >= policy.max_messages.into()
            || 2 * self.usage.bytes >= policy.max_bytes.into()
    }
}
