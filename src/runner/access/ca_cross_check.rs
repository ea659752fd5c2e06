//! Checks with the other managers that the runner's current manager still belongs to the cluster.
//!
//! A removed manager keeps its connections to runners, and the key of the CA that they trust, so it could make them run anything
//! indefinitely. By then the other managers have a new CA, signed by the previous one, and present it in every handshake. A runner
//! therefore checks another manager periodically, and leaves its own when more managers share a different CA. For the same reason it
//! never accepts a new CA from a single manager alone.
//!
//! A check is a TLS handshake with no further traffic. With two managers neither can outvote the other, so nothing is done.

use std::{collections::BTreeMap, ops::Range, pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all, stream};
use rand::seq::SliceRandom;
use rustls::ClientConfig;
use tokio::{
    io::AsyncWriteExt,
    time::{sleep, timeout},
};

use crate::{
    connection::{link::dial, pace::WRITE},
    model::KeyFingerprint,
    security::{self, Fingerprint, PeerIdentity, Trust},
};

/// Between looks at another manager. With all that follows a removed one has lost its runners within a minute.
const LOOK_EVERY: Range<Duration> = Duration::from_secs(25)..Duration::from_secs(35);

/// Managers take another CA one soon after the other: what they show has to last for so long.
const AGAIN: Duration = Duration::from_secs(5);

/// A manager, by its key, and the CA that it has.
type Shown = (KeyFingerprint, Fingerprint);

/// The managers and TLS settings for checking the trusted CA.
#[derive(Clone)]
pub(crate) struct CaCrossCheck {
    /// The address of the runner's current manager.
    pub own: String,
    /// The addresses of all managers that the runner knew before the current manager sent its list.
    pub all: Vec<String>,
    /// Trusts one CA, and every certificate that this CA has signed.
    pub tls: Arc<ClientConfig>,
    /// The fingerprint of that CA.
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
    pub(crate) async fn trusts(&self, given: &Trust) -> bool {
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
