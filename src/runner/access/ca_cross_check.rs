//! What the other managers show: whether the one that this runner listens to still is one of them.
//!
//! A manager that was removed keeps the connections that runners have to it, and the key of the CA that they trust. It
//! could have them run whatever it likes, for ever. But the others have another CA by then, which the one before has signed,
//! and each handshake shows it. So a runner looks at another manager now and then, and leaves its own one when more of them
//! have another CA. For the same reason it takes no other CA on the word of a single one.
//!
//! A look is a handshake, and nothing is said after it. Two managers do not outvote each other: then nothing is done.

use std::{collections::BTreeMap, ops::Range, pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all, stream};
use rand::seq::SliceRandom;
use rustls::ClientConfig;
use tokio::{
    io::AsyncWriteExt,
    time::{sleep, timeout},
};

use crate::{
    model::KeyFingerprint,
    runner::connection::{link::dial, pace::WRITE},
    security::{self, Fingerprint, PeerIdentity, Trust},
};

/// Between looks at another manager. With all that follows a removed one has lost its runners within a minute.
const LOOK_EVERY: Range<Duration> = Duration::from_secs(25)..Duration::from_secs(35);

/// Managers take another CA one soon after the other: what they show has to last for so long.
const AGAIN: Duration = Duration::from_secs(5);

/// A manager, by its key, and the CA that it has.
type Shown = (KeyFingerprint, Fingerprint);

/// The managers that a runner looks at.
#[derive(Clone)]
pub(in crate::runner) struct CaCrossCheck {
    /// Where the one is that it listens to.
    pub own: String,
    /// Where all are that it knew of before that one told it of others.
    pub all: Vec<String>,
    /// Trusts one CA, and all that this one has signed.
    pub tls: Arc<ClientConfig>,
    /// That CA.
    pub trusted: Fingerprint,
}

impl CaCrossCheck {
    /// Returns once the others have outvoted the manager that this runner listens to.
    pub(super) async fn against(self) {
        loop {
            sleep(rand::random_range(LOOK_EVERY)).await;
            if self.another_differs().await && self.is_outvoted().await {
                sleep(AGAIN).await;
                if self.is_outvoted().await {
                    return;
                }
            }
        }
    }

    /// Whether a CA is the one that is trusted, or may be: the runner's own manager, which gives it, has to have it itself,
    /// and not be outvoted with it.
    pub(in crate::runner) async fn trusts(&self, given: &Trust) -> bool {
        let given = given.fingerprint();
        if given == self.trusted {
            return true;
        }
        let (own, shown) = self.look_at_all().await;
        own == Some(given) && !outvoted(given, &shown)
    }

    /// Whether the first of the others that answers has another CA than the one that is trusted.
    async fn another_differs(&self) -> bool {
        let mut others: Vec<_> = self.all.iter().filter(|address| **address != self.own).collect();
        others.shuffle(&mut rand::rng());
        let looks = stream::iter(others).filter_map(|address| self.look(address));
        let first = pin!(looks).next().await;
        first.is_some_and(|(_, ca)| ca != self.trusted)
    }

    async fn is_outvoted(&self) -> bool {
        let (own, shown) = self.look_at_all().await;
        // It may have the other CA, too, and be about to say so.
        outvoted(own.unwrap_or(self.trusted), &shown)
    }

    /// The CA of the runner's own manager, and those of all that answer.
    async fn look_at_all(&self) -> (Option<Fingerprint>, BTreeMap<KeyFingerprint, Fingerprint>) {
        let looks = join_all(self.all.iter().map(|address| self.look(address))).await;
        let own = self
            .all
            .iter()
            .zip(&looks)
            .find(|(address, _)| **address == self.own);
        let own = own.and_then(|(_, look)| look.map(|(_, ca)| ca));
        (own, looks.into_iter().flatten().collect())
    }

    async fn look(&self, address: &str) -> Option<Shown> {
        let mut stream = dial(address, self.tls.clone()).await.ok()?;
        let connection = stream.get_ref().1;
        let manager = PeerIdentity::of(connection).ok()??;
        let ca = security::signing_ca(connection)?;
        // Whether it hears that this was all does not matter.
        let _ = timeout(WRITE, stream.shutdown()).await;
        Some((manager.key, ca))
    }
}

/// Whether more managers have another CA than this one. Each has one vote, under however many addresses it is known.
fn outvoted(ca: Fingerprint, shown: &BTreeMap<KeyFingerprint, Fingerprint>) -> bool {
    let mut votes: BTreeMap<[u8; 32], usize> = BTreeMap::new();
    for shown in shown.values() {
        *votes.entry(shown.bytes()).or_default() += 1;
    }
    // That of the runner's own manager, also where it lets nobody look.
    let for_it = votes.remove(&ca.bytes()).unwrap_or(1);
    votes.values().any(|votes| *votes > for_it)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_is_outvoted_by_more_than_stand_by_it() {
        let ca = |n| Fingerprint::from_bytes([n; 32]);
        for (shown, expected) in [
            (&[][..], false),
            (&[2], false),
            (&[2, 2], true),
            (&[2, 3], false),
            (&[1, 2, 2], true),
            (&[1, 1, 2, 2], false),
            (&[1, 1, 2, 2, 2], true),
        ] {
            let managers = shown
                .iter()
                .zip(1..)
                .map(|(n, at)| (KeyFingerprint([at; 32]), ca(*n)));
            assert_eq!(outvoted(ca(1), &managers.collect()), expected, "{shown:?}");
        }
    }
}
