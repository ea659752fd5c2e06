//! Concurrency limits for engine calls that users wait for. Each engine gets only a few slots, so an engine that hangs or sends
//! very long responses cannot starve the others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::Endpoint;

/// Calls that may be under way at once.
const ALL: usize = 64;

/// Those to one engine. The longest list of networks takes about 6 MiB while it is read.
const TO_ONE: usize = 4;

/// The calls that are under way, by where they go.
#[derive(Debug, Default)]
pub(crate) struct Calls(Mutex<BTreeMap<String, usize>>);

/// A call that is under way, until this is dropped.
#[derive(Debug)]
pub(crate) struct Call {
    all: Arc<Calls>,
    to: String,
}

impl Calls {
    /// A place for one more call, if there is one.
    pub(crate) fn begin(self: &Arc<Self>, engine: &Endpoint) -> Option<Call> {
        // The sockets of all workers usually have the same path.
        let to = engine
            .runner()
            .map_or_else(|| engine.url.to_string(), |runner| runner.to_string());
        let mut open = self.lock();
        let to_it = open.get(&to).copied().unwrap_or_default();
        if to_it == TO_ONE || open.values().sum::<usize>() == ALL {
            return None;
        }
        open.insert(to.clone(), to_it + 1);
        let all = self.clone();
        Some(Call { all, to })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut open = self.all.lock();
        let others = open.remove(&self.to).unwrap_or_default().saturating_sub(1);
        if others > 0 {
            open.insert(std::mem::take(&mut self.to), others);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One that hung had all places after a while, and nobody could ask any other.
    #[test]
    fn an_engine_takes_no_places_from_the_others() {
        let calls = Arc::<Calls>::default();
        let begin = |engine: usize| {
            let url = format!("tcp://10.0.0.{engine}:1").parse().unwrap();
            calls.begin(&Endpoint::new(url, "/nowhere".into()))
        };
        let hanging: Vec<_> = (0..100).filter_map(|_| begin(1)).collect();
        assert_eq!(hanging.len(), TO_ONE);
        let others: Vec<_> = (2..100).filter_map(begin).collect();
        assert_eq!(hanging.len() + others.len(), ALL);
        drop((hanging, others));
        assert!(calls.lock().is_empty() && begin(1).is_some());
    }
}
