//! Keys, durable state, timers, and the commit that changes them together with messages.
//!
//! A **key** is one entity of a keyed agent, such as `support@alice`. It has a versioned JSON state, named timers and its own
//! message order. It needs no placement: any replica can handle its next message. Each replica also has a state and timers of its
//! own, so both are a [`StateOwner`].

mod commit;
mod key;
mod policy;
mod recurrence;
mod shapes;
mod timer;
mod value;

pub use self::{commit::*, key::*, policy::*, recurrence::*, shapes::*, timer::*, value::*};

use super::{HubError, HubErrorKind};

fn require(holds: bool, why: &str) -> Result<(), HubError> {
    match holds {
        true => Ok(()),
        false => Err(HubErrorKind::Invalid.because(why)),
    }
}
