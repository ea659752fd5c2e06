//! Names of earlier releases, kept so that programs which use them still compile.

use tokio::sync::watch;

use super::{BootstrapMode, Consensus};
use crate::{
    model::{Revision, Tables},
    peers,
};

// A trait has no alias, and `#[deprecated]` has no effect on a re-export.
pub use crate::peers::{Dial, Stream};

/// The former path of [`peers::BoxedStream`].
#[deprecated(note = "use `peers::BoxedStream`")]
pub type BoxedStream = peers::BoxedStream;

/// The former name of [`BootstrapMode`].
#[deprecated(note = "use `consensus::BootstrapMode`")]
pub type First = BootstrapMode;

impl Consensus {
    /// Watches the revision of the last change to any object other than a config.
    #[deprecated(note = "use `watch(Tables::OBJECTS)`")]
    pub fn watch_objects(&self) -> watch::Receiver<Revision> {
        self.watch(Tables::OBJECTS)
    }
}

/// The former name of [`FetchStatusRequest`](super::FetchStatusRequest).
#[deprecated(note = "use `consensus::FetchStatusRequest`")]
pub use super::FetchStatusRequest as AskFetching;

/// The former name of [`ResourceProbe`](super::ResourceProbe).
#[deprecated(note = "use `consensus::ResourceProbe`")]
pub type Gauge = super::ResourceProbe;

/// The former name of [`RecoveredState`](super::RecoveredState).
#[deprecated(note = "use `consensus::RecoveredState`")]
pub type Remains = super::RecoveredState;
