//! The round-trip times from the leader to the engines that it watches.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use crate::model::EngineId;

/// The last round trip to each engine that is watched from here.
#[derive(Debug, Default)]
pub struct EngineTrips(Mutex<BTreeMap<EngineId, Duration>>);

impl EngineTrips {
    /// All that are known.
    pub fn all(&self) -> BTreeMap<EngineId, Duration> {
        self.with(|trips| trips.clone())
    }

    pub(crate) fn note(&self, engine: EngineId, took: Duration) {
        self.with(|trips| trips.insert(engine, took));
    }

    pub(crate) fn forget(&self, engine: EngineId) {
        self.with(|trips| trips.remove(&engine));
    }

    fn with<T>(&self, act: impl FnOnce(&mut BTreeMap<EngineId, Duration>) -> T) -> T {
        // Nothing panics while it is held.
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Records one engine's round-trip times while the engine is watched.
#[derive(Debug)]
pub(crate) struct RoundTripRecorder {
    pub trips: std::sync::Arc<EngineTrips>,
    pub engine: EngineId,
}

impl Drop for RoundTripRecorder {
    fn drop(&mut self) {
        self.trips.forget(self.engine);
    }
}
