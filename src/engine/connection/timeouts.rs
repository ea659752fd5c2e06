//! The time limits of engine calls.
//!
//! A busy engine may need a minute for a call that usually takes milliseconds, and reports nothing meanwhile. But it still
//! responds to `GET /_ping`, which a frozen or disconnected engine does not. So a call continues while pings succeed, up to the
//! limit of its step. A call that finishes quickly causes no ping.

use std::{fmt, time::Duration};

use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};

/// The number of pings within a step's limit on silence.
const PINGS: u32 = 5;

/// The purpose of a call, and its time limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    /// It follows "timed out" in a message.
    action: &'static str,
    /// How long the engine may respond to nothing.
    silence: Duration,
    /// How long the call may take on an engine that responds.
    limit: Duration,
    has_effect: bool,
}

impl Step {
    /// A call that changes nothing.
    pub(crate) const fn query(action: &'static str) -> Self {
        Self {
            action,
            silence: Duration::from_secs(5),
            limit: Duration::from_secs(60),
            has_effect: false,
        }
    }

    /// A call that runs a short program, or reads a file, in a container.
    pub(crate) const fn inside(action: &'static str) -> Self {
        Self {
            silence: Duration::from_secs(20),
            limit: Duration::from_secs(120),
            ..Self::query(action)
        }
    }

    /// A call that changes something. It tolerates a longer silence, because abandoning it wastes the engine's work.
    pub(crate) const fn change(action: &'static str) -> Self {
        Self {
            action,
            silence: Duration::from_secs(60),
            limit: Duration::from_secs(600),
            has_effect: true,
        }
    }

    /// A change that transfers an image or a project's files.
    pub(crate) const fn transfer(action: &'static str) -> Self {
        Self::change(action).within(Self::LONGEST)
    }

    /// The longest limit of any step.
    pub(super) const LONGEST: Duration = Duration::from_secs(3600);

    pub(crate) const fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Completes when the call has timed out. `ping` returns whether the engine has responded.
    pub(super) async fn expiry(self, ping: impl Fn() -> BoxFuture<'static, bool>) -> Timeout {
        let silence = async {
            loop {
                let response = async {
                    loop {
                        sleep(self.silence / PINGS).await;
                        if ping().await {
                            break;
                        }
                    }
                };
                if timeout(self.silence, response).await.is_err() {
                    return Timeout::Silent(self);
                }
            }
        };
        timeout(self.limit, silence)
            .await
            .unwrap_or(Timeout::Overdue(self))
    }
}

/// The limit that ended a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timeout {
    Silent(Step),
    Overdue(Step),
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (step, problem, limit, advice) = match self {
            Self::Silent(step) => (step, "respond", step.silence, "that it is running"),
            Self::Overdue(step) => (step, "finish", step.limit, "its machine's load and disk"),
        };
        let outcome = if step.has_effect {
            ", so the outcome is unknown"
        } else {
            ""
        };
        write!(
            f,
            "timed out {}: the engine did not {problem} within {limit:?}{outcome}; check {advice}",
            step.action
        )
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt as _;
    use tokio::time::Instant;

    use super::*;

    /// The second of simulated time at which a call times out on an engine that freezes after `alive` seconds, and the message.
    async fn expiry(step: Step, alive: u64) -> (u64, String) {
        let began = Instant::now();
        let ping = || match began.elapsed().as_secs() <= alive {
            true => ready(true).boxed(),
            false => pending().boxed(),
        };
        let message = step.expiry(ping).await.to_string();
        (began.elapsed().as_secs(), message)
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_continues_while_the_engine_responds_and_a_timeout_names_its_step() {
        let (list, copy) = (Step::query("listing"), Step::change("copying"));
        for (step, alive, end, text) in [
            (list, 0, 5, "listing: the engine did not respond within 5s;"),
            (list, 30, 35, "listing: the engine did not respond within 5s;"),
            (list, 999, 60, "listing: the engine did not finish within 60s;"),
            (
                copy,
                0,
                60,
                "copying: the engine did not respond within 60s, so the outcome is unknown",
            ),
            (
                copy,
                999,
                600,
                "copying: the engine did not finish within 600s, so the outcome is unknown",
            ),
        ] {
            let (at, message) = expiry(step, alive).await;
            assert!(at == end && message.contains(text), "after {at} s: {message}");
        }
        assert_eq!(list.expiry(|| ready(false).boxed()).await, Timeout::Silent(list));
    }
}
