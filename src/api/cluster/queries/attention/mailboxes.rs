//! Finds full mailboxes and dead letters.

use super::{Detail, Findings, quantity};
use crate::{
    api_types::AttentionType as Type,
    cluster::queries::tables::mailboxes::is_full,
    model::{
        Scope,
        hub::{Address, MailboxId},
    },
    state::State,
};

impl Findings<'_> {
    pub(super) fn check_mailboxes(&mut self, state: &State, scope: &Scope) {
        let totals = state.hub_totals();
        if totals.waiting.messages + totals.dead.messages == 0 {
            return;
        }
        for (id, mailbox) in state.mailboxes_in(scope, MailboxId::FIRST) {
            let (used, policy) = (mailbox.usage() + state.dead_letters_of(id), mailbox.policy);
            if is_full(used, &policy)
                && let Some(address) = state.address_of(id)
            {
                self.add(Type::MailboxFull, || {
                    let reason = format!(
                        "it holds {} of {} messages and {} of {} bytes, including dead letters",
                        used.messages, policy.max_messages, used.bytes, policy.max_bytes
                    );
                    Detail::of(address, reason)
                });
            }
        }
        if !scope.is_cluster() {
            return self.check_dead_letters_in(state, scope);
        }
        // Dead letters outlive their mailbox, so they are not found through it.
        for (id, dead) in state.dead_letter_usage() {
            self.add_dead_letters(dead.messages, || state.address_of(id));
        }
    }

    fn check_dead_letters_in(&mut self, state: &State, scope: &Scope) {
        let mut orphans = state.count_dead_letters_in(scope);
        for (id, _) in state.mailboxes_in(scope, MailboxId::FIRST) {
            let count = state.dead_letters_of(id).messages;
            orphans = orphans.saturating_sub(count);
            self.add_dead_letters(count, || state.address_of(id));
        }
        self.add_dead_letters(orphans, || None);
    }

    fn add_dead_letters(&mut self, count: u64, address: impl FnOnce() -> Option<Address>) {
        if count > 0 {
            self.add(Type::DeadLetters, || {
                let reason = quantity(count, "dead letter") + " to resend or purge";
                match address() {
                    Some(address) => Detail::of(address, reason),
                    None => Detail::unnamed(reason + ", from the mailbox of a deleted agent or inbox"),
                }
            });
        }
    }
}
