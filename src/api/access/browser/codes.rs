//! The sign-in codes that this manager has created and that are not redeemed yet.
//!
//! A code lives only in the memory of the manager that created it, so it is redeemed at most once without a write to the log.
//! Other managers ask that one for it. A restart forgets all codes.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use crate::{
    App,
    admission::SourceRates,
    http::{Code, PeerAddress, Problem},
    model::TokenId,
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId, RequestError},
    security::SignInCode,
};

/// How long a code can be redeemed.
pub(super) const CODE_LIFETIME: Duration = Duration::from_secs(600);

/// The open codes of one API token. A further code replaces its oldest.
const MAX_PER_TOKEN: usize = 16;

/// The open codes of all tokens.
const MAX_CODES: usize = 1024;

/// The attempts to redeem a code that one address may make: per second, and in a burst.
const ATTEMPTS: (u64, u64) = (10, 100);

/// The timeout for the manager that created a code.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Removes the code with this hash from the manager that created it, and returns its browser token.
#[derive(Serialize, Deserialize)]
struct TakeCode([u8; 32]);

impl PeerRequest for TakeCode {
    const ID: QuestionId = QuestionId(69);
    type Answer = Option<String>;
}

struct OpenCode {
    hash: [u8; 32],
    parent: TokenId,
    /// A browser token that expires with the code. Redeeming the code renews it.
    token: String,
    expires: Instant,
}

/// The open codes, oldest first.
#[derive(Default)]
struct OpenCodes(Mutex<Vec<OpenCode>>);

impl OpenCodes {
    fn unexpired(&self) -> MutexGuard<'_, Vec<OpenCode>> {
        let mut codes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        codes.retain(|code| code.expires > now);
        codes
    }

    fn add(&self, hash: [u8; 32], parent: TokenId, token: String) -> Result<(), Problem> {
        let mut codes = self.unexpired();
        let own: Vec<_> = (0..codes.len())
            .filter(|at| codes[*at].parent == parent)
            .collect();
        if own.len() >= MAX_PER_TOKEN {
            codes.remove(own[0]);
        } else if codes.len() >= MAX_CODES {
            let detail = format!(
                "this manager already has {MAX_CODES} unused sign-in codes: try again in a few minutes, or use another manager"
            );
            return Err(Problem::new(Code::Overloaded, detail));
        }
        codes.push(OpenCode {
            hash,
            parent,
            token,
            expires: Instant::now() + CODE_LIFETIME,
        });
        Ok(())
    }

    fn take(&self, hash: &[u8; 32]) -> Option<String> {
        let mut codes = self.unexpired();
        let at = codes.iter().position(|code| code.hash.ct_eq(hash).into())?;
        Some(codes.remove(at).token)
    }
}

/// Creates and redeems sign-in codes.
pub(crate) struct SignInCodes {
    open: Arc<OpenCodes>,
    peers: Peers,
    attempts: SourceRates,
}

impl SignInCodes {
    /// Starts to answer the other managers.
    pub fn start(peers: Peers) -> Self {
        let open = Arc::new(OpenCodes::default());
        peers.answer(
            ConnectionKind::FORWARD,
            &open,
            |open, _, TakeCode(hash)| async move { Ok(open.take(&hash)) },
        );
        Self {
            open,
            peers,
            attempts: SourceRates::new(ATTEMPTS.0, ATTEMPTS.1),
        }
    }
}

impl App {
    /// Creates a code that can be exchanged for `token`.
    pub(super) fn create_code(&self, parent: TokenId, token: String) -> Result<SignInCode, Problem> {
        let code = SignInCode::generate(self.consensus().status().id)
            .map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
        self.0.sign_in_codes.open.add(code.hash(), parent, token)?;
        Ok(code)
    }

    /// Counts an attempt to redeem a code.
    pub(super) fn admit_attempt(&self, from: Option<&PeerAddress>) -> Result<(), Problem> {
        if from.is_none_or(|from| self.0.sign_in_codes.attempts.admit(from.0)) {
            return Ok(());
        }
        let detail = "there were too many attempts to sign in from this address: wait a moment and try again";
        Err(Problem::new(Code::RateLimited, detail))
    }

    /// Uses a code up, and returns its browser token.
    pub(super) async fn take_code(&self, code: &str) -> Result<String, Problem> {
        const NEXT: &str = "run `quorate dashboard` for a new link";
        let refused =
            |why: &str| Problem::new(Code::Unauthenticated, format!("the sign-in link {why}: {NEXT}"));
        let code: SignInCode = code.parse().map_err(|_| refused("is incomplete or not valid"))?;
        let (codes, manager) = (&self.0.sign_in_codes, code.manager());
        let token = if manager == self.consensus().status().id {
            codes.open.take(&code.hash())
        } else if self.consensus().is_member(manager) {
            let request = TakeCode(code.hash());
            let answer = codes.peers.ask_aside(manager, &request, PEER_TIMEOUT).await;
            answer.map_err(|error| {
                let code = match error {
                    RequestError::Lost(_) => Code::OutcomeUnknown,
                    RequestError::NotSent(_) | RequestError::Refused(_) => Code::NoQuorum,
                };
                let detail = format!("the manager that created the sign-in link does not respond: {NEXT}");
                Problem::new(code, detail)
            })?
        } else {
            None
        };
        token.ok_or_else(|| refused("was already used or has expired"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: usize) -> [u8; 32] {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&(number as u64).to_be_bytes());
        hash
    }

    #[tokio::test(start_paused = true)]
    async fn a_code_works_once_and_only_until_it_expires() {
        let codes = OpenCodes::default();
        codes.add(hash(1), TokenId(1), "one".into()).unwrap();
        codes.add(hash(2), TokenId(1), "two".into()).unwrap();
        tokio::time::advance(CODE_LIFETIME - Duration::from_secs(1)).await;
        assert_eq!(codes.take(&hash(1)).as_deref(), Some("one"));
        assert_eq!(codes.take(&hash(1)), None);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(codes.take(&hash(2)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_displaces_only_its_own_codes_and_the_table_is_bounded() {
        let codes = OpenCodes::default();
        let add = |number, parent: usize| codes.add(hash(number), TokenId(parent as u64), String::new());
        for number in 0..MAX_CODES {
            add(number, number / MAX_PER_TOKEN).unwrap();
        }
        assert_eq!(add(MAX_CODES, MAX_CODES).unwrap_err().code(), Code::Overloaded);
        add(MAX_CODES, 1).unwrap();
        assert_eq!(codes.take(&hash(MAX_PER_TOKEN)), None);
        for kept in [0, MAX_PER_TOKEN + 1, MAX_CODES] {
            assert!(codes.take(&hash(kept)).is_some(), "{kept}");
        }
    }
}
