//! A latency histogram with fixed buckets, so that the histograms of several managers can be added up.
//!
//! Each power of two of microseconds has eight buckets. A percentile is the middle of its bucket, so it is within 6.25 % of the
//! true value. The last bucket also holds everything above 134 s.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use serde::{Deserialize, Serialize};

const SUB_BITS: u32 = 3;
const MAX_MICROS: u64 = (1 << 27) - 1;
const BUCKETS: usize = bucket_of(MAX_MICROS) + 1;

const fn bucket_of(micros: u64) -> usize {
    let shift = (micros | 1).ilog2().saturating_sub(SUB_BITS);
    ((shift as u64) << SUB_BITS) as usize + (micros >> shift) as usize
}

fn bucket_for(took: Duration) -> usize {
    bucket_of(took.as_micros().min(MAX_MICROS.into()) as u64)
}

fn middle_of(bucket: u8) -> u64 {
    let shift = (bucket >> SUB_BITS).saturating_sub(1);
    let leading = u64::from(bucket - (shift << SUB_BITS));
    (leading << shift) + (1 << shift) / 2
}

/// Collects latencies with one relaxed atomic addition each.
#[derive(Debug)]
pub struct LatencyRecorder([AtomicU64; BUCKETS]);

impl Default for LatencyRecorder {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; BUCKETS])
    }
}

impl LatencyRecorder {
    pub fn record(&self, took: Duration) {
        self.0[bucket_for(took)].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the latencies since the previous call.
    pub fn take(&self) -> Latencies {
        let counts = self.0.iter().map(|count| count.swap(0, Ordering::Relaxed));
        Latencies(
            (0..=u8::MAX)
                .zip(counts)
                .filter(|(_, count)| *count > 0)
                .collect(),
        )
    }
}

/// The counts of the buckets that are not empty. Managers exchange them, so the buckets must not change.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Latencies(BTreeMap<u8, u64>);

impl Latencies {
    pub fn record(&mut self, took: Duration) {
        *self.0.entry(bucket_for(took) as u8).or_default() += 1;
    }

    pub fn add(&mut self, other: &Self) {
        for (bucket, count) in &other.0 {
            *self.0.entry(*bucket).or_default() += count;
        }
    }

    pub fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// The nearest-rank percentile in microseconds, or `None` if the histogram is empty.
    pub fn percentile(&self, percent: u64) -> Option<u64> {
        let (rank, mut seen) = ((self.count() * percent).div_ceil(100), 0);
        self.0.iter().find_map(|(bucket, count)| {
            seen += count;
            (seen >= rank).then(|| middle_of(*bucket))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(micros: impl IntoIterator<Item = u64>) -> Latencies {
        let recorder = LatencyRecorder::default();
        for micros in micros {
            recorder.record(Duration::from_micros(micros));
        }
        let latencies = recorder.take();
        assert_eq!(recorder.take().count(), 0);
        latencies
    }

    #[test]
    fn a_percentile_is_within_a_sixteenth_of_the_true_value() {
        for micros in (0..300).chain((300..MAX_MICROS).step_by(99_991)) {
            let found = recorded([micros]).percentile(50).unwrap();
            assert!(found.abs_diff(micros) * 16 <= micros, "{micros}: {found}");
        }
        assert_eq!(recorded([u64::MAX]).percentile(50), Some(130_023_424));
        assert_eq!(recorded([]).percentile(50), None);
    }

    #[test]
    fn percentiles_are_those_of_all_requests_and_not_an_average_of_managers() {
        let mut all = recorded([10; 98]);
        all.add(&recorded([1000, 1000]));
        assert_eq!((all.percentile(50), all.percentile(99)), (Some(10), Some(992)));
        all.add(&recorded([10; 100]));
        assert_eq!((all.count(), all.percentile(99)), (200, Some(10)));
    }
}
