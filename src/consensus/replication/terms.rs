//! Terms that no elections can have led to are refused before raft sees them.
//!
//! Whoever hears of a later term goes on in that one. So a single message with the greatest term there is would end all
//! elections for good: there is no term after it. Terms come with votes, with all that a leader sends, and with each
//! answer to it. They stand in the log, too, where a later one than its leader's would be as bad.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::{LogId, Vote};

/// How far a term may be beyond the greatest one seen here. A manager that was away for as many elections is refused,
/// which at three elections a second without a pause takes four days. And whoever sends one such leap after the other,
/// ten thousand a second, comes to the last term in half a century.
const LEAP: u64 = 1_000_000;

/// What a manager that has not seen any term yet takes: its cluster may be old, and there are as many terms left.
const FIRST: u64 = u64::MAX / 2;

/// The greatest term that was seen here; zero before the first.
#[derive(Debug)]
pub(crate) struct Terms(AtomicU64);

impl Terms {
    /// Begins with the vote that is stored.
    pub fn new(stored: Option<&Vote>) -> Self {
        Self(AtomicU64::new(stored.map_or(0, |vote| vote.leader_id.term)))
    }

    /// Notes the term of a vote.
    ///
    /// # Errors
    /// Why nobody can have come to it. Then nothing is noted.
    pub fn check(&self, vote: &Vote) -> Result<(), String> {
        let term = vote.leader_id.term;
        let most = match self.0.load(Ordering::Relaxed) {
            0 => FIRST,
            seen => seen.saturating_add(LEAP),
        };
        if term > most {
            return Err(format!(
                "term {term} is rejected as implausible: given the terms that this manager has seen, elections \
                 cannot have passed term {most}"
            ));
        }
        self.0.fetch_max(term, Ordering::Relaxed);
        Ok(())
    }
}

/// Checks that places in the log which come with a vote are not of a later term than that.
///
/// # Errors
/// Which one is.
pub(super) fn check_log<'a>(
    vote: &Vote,
    places: impl IntoIterator<Item = Option<&'a LogId>>,
) -> Result<(), String> {
    let term = vote.leader_id.term;
    let mut places = places.into_iter().flatten();
    match places.find(|place| place.committed_leader_id().term > term) {
        Some(later) => Err(format!(
            "entry {later} cannot be in the log of a manager in term {term}"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;

    fn vote(term: u64) -> Vote {
        Vote::new(term, 2)
    }

    #[test]
    fn terms_grow_by_elections_and_do_not_leap() {
        let terms = Terms::new(Some(&vote(7)));
        for (term, is_taken) in [
            (7 + LEAP + 1, false),
            (u64::MAX, false),
            (3, true),
            (7 + LEAP, true),
            (8 + 2 * LEAP, false),
            (7 + 2 * LEAP, true),
        ] {
            assert_eq!(terms.check(&vote(term)).is_ok(), is_taken, "{term}");
        }
    }

    /// A log that ends in the last term there is would have won each election, and no leader could have added to it.
    #[test]
    fn no_log_is_ahead_of_its_leader() {
        let place = |term| LogId::new(vote(term).leader_id.to_committed(), 9);
        let check = |term| check_log(&vote(7), [None, Some(&place(3)), Some(&place(term))]);
        assert!(check(7).is_ok() && check(8).is_err() && check(u64::MAX).is_err());
    }

    #[test]
    fn a_new_manager_follows_an_old_cluster_but_not_to_the_last_term() {
        let terms = Terms::new(None);
        assert!(terms.check(&vote(u64::MAX)).is_err());
        terms.check(&vote(5 * LEAP)).unwrap();
        assert!(terms.check(&vote(7 * LEAP)).is_err());
    }
}
