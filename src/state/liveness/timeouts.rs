//! Applies changes to the heartbeat timeouts. All managers share the same timeouts, which change in log order.

use crate::{
    Decision, State,
    command::{Outcome, Precondition, Rejection},
    model::{Liveness, LivenessTimeouts, Revision},
};

impl State {
    pub(crate) fn set_windows(&mut self, windows: &LivenessTimeouts, condition: &Precondition) -> Decision {
        condition.check(Some(self.liveness.version))?;
        if let Some((key, reason)) = windows.problems().first() {
            return Err(Rejection::Refused(format!("`{key}` {reason}")));
        }
        if self.liveness.windows != *windows {
            let before = self.liveness.in_force().fence;
            self.liveness = Liveness {
                windows: *windows,
                earlier_fence: Some(before).filter(|before| *before > windows.fence),
                version: self.revision,
            };
        }
        Ok(Outcome::Done)
    }

    /// The leader has waited for as long as the earlier fence, on its own clock and in its own term.
    pub(crate) fn drop_earlier_fence(&mut self, term: u64, version: Revision) -> Decision {
        if term != self.term || version != self.liveness.version {
            return Err(Rejection::Busy(
                "the liveness timeouts or the leader changed while the previous fence timeout was running out".into(),
            ));
        }
        self.liveness.earlier_fence = None;
        self.liveness.version = self.revision;
        Ok(Outcome::Done)
    }

    /// How long runners may be silent.
    pub fn liveness(&self) -> &Liveness {
        &self.liveness
    }
}
