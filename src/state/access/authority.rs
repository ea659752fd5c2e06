//! Which CAs count, and when another one takes over.

use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    model::{Authority, Revision, TrustedCa},
};

/// How many count at a time. Whoever replaces them more often waits until runners have followed.
const MOST: usize = 12;

impl State {
    /// An administrator wants another CA to take over.
    pub(crate) fn ask_for_ca(&mut self, reason: &str) -> Decision {
        let busy = |why: &str| Err(Rejection::Busy(why.into()));
        match self.authority.cas.len() {
            0 => busy("the cluster is not initialized yet: try again in a moment"),
            MOST.. => busy(
                "too many CA rotations are in progress: wait until all runners have renewed their certificates",
            ),
            // Whoever asks again and again must not keep it from being done.
            _ if self.authority.wanted.is_some() => Ok(Outcome::Done),
            _ => {
                self.want_ca(reason);
                Ok(Outcome::Done)
            }
        }
    }

    /// Has whoever leads make another CA.
    pub(crate) fn want_ca(&mut self, reason: &str) {
        self.authority.wanted = Some(reason.to_owned());
        // Who was handed the keys of one that is being made may be why another one is wanted now.
        self.authority.version = self.revision;
    }

    /// From here on this CA signs.
    pub(crate) fn trust_ca(&mut self, fingerprint: [u8; 32], version: Revision) -> Decision {
        self.expect_authority(version)?;
        let mut cas = self.authority.cas.clone();
        cas.push(TrustedCa {
            fingerprint,
            since: self.now,
        });
        // What the first one has signed ends first.
        if cas.len() > MOST && !self.seals_secrets(cas[0].fingerprint) {
            cas.remove(0);
        }
        self.authority = Authority {
            cas,
            wanted: None,
            version: self.revision,
        };
        Ok(Outcome::Done)
    }

    /// Those that are needed no more are dropped.
    pub(crate) fn drop_ended_cas(&mut self, version: Revision) -> Decision {
        self.expect_authority(version)?;
        let ended = self.ended_cas();
        self.authority.cas.drain(..ended);
        self.authority.version = self.revision;
        Ok(Outcome::Done)
    }

    fn expect_authority(&self, version: Revision) -> Result<(), Rejection> {
        match self.authority.version {
            current if current == version => Ok(()),
            current => Err(Rejection::Condition {
                current: Some(current),
            }),
        }
    }

    /// Which CAs count.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// How many of the first CAs are needed no more: all runners have certificates of later ones, or all that they have
    /// signed has ended. No secret is sealed with their keys.
    pub fn ended_cas(&self) -> usize {
        let Authority { cas, .. } = &self.authority;
        let Some(last) = cas.len().checked_sub(1).filter(|last| *last > 0) else {
            return 0;
        };
        let pins = self.runner_pins.values();
        let in_use = pins.filter_map(|pin| cas.iter().rposition(|ca| ca.fingerprint == pin.ca));
        let ended = self.authority.ended(self.now);
        let sealing = cas.iter().position(|ca| self.seals_secrets(ca.fingerprint));
        in_use
            .min()
            .unwrap_or(last)
            .max(ended)
            .min(sealing.unwrap_or(last))
    }

    /// How many runners have no certificate of the last CA yet.
    pub fn runners_to_renew(&self) -> usize {
        let Some(last) = self.authority.cas.last() else {
            return 0;
        };
        let pins = self.runner_pins.values();
        pins.filter(|pin| pin.ca != last.fingerprint).count()
    }
}
