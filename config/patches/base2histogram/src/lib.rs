//! The histograms that openraft keeps of its batches, in place of the crate of this name.
//!
//! That crate (0.2.3 and 0.2.4) computes the tables of all its sixteen precisions when the first histogram is made. They take
//! 25 MiB, which was half of an idle manager, and openraft uses one of 2 KiB. This one has a bucket for each power of two and no
//! table. It has only what openraft calls without its feature `runtime-stats`.
//!
//! Delete it, and its line in the workspace's `Cargo.toml`, when that crate computes only the table that is asked for.

use std::marker::PhantomData;

/// One for zero, and one for each length of a number in bits.
const BUCKETS: usize = u64::BITS as usize + 1;

/// How many values there were of each order of magnitude.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: [u64; BUCKETS],
    /// openraft names a parameter.
    of: PhantomData<T>,
}

/// Percentiles, each rounded up to the end of its bucket. `p99_9` is the 99.9th.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// An empty one.
    pub fn new() -> Self {
        Self {
            counts: [0; BUCKETS],
            of: PhantomData,
        }
    }

    /// Counts a value once.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value so many times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let count = &mut self.counts[(u64::BITS - value.leading_zeros()) as usize];
        *count = count.saturating_add(times);
    }

    /// All zero while nothing is counted.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.counts.iter().copied().fold(0, u64::saturating_add);
        let at = |per_mille: u128| self.value_of((u128::from(samples) * per_mille).div_ceil(1_000));
        PercentileStats {
            samples,
            p0_1: at(1),
            p1: at(10),
            p5: at(50),
            p10: at(100),
            p50: at(500),
            p90: at(900),
            p99: at(990),
            p99_9: at(999),
        }
    }

    /// The end of the bucket that holds the value of this rank.
    fn value_of(&self, rank: u128) -> u64 {
        let (mut counted, mut end) = (0, 0);
        for count in self.counts {
            counted += u128::from(count);
            if counted >= rank {
                break;
            }
            end = end << 1 | 1;
        }
        end
    }
}

impl std::fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} samples, p50 {}, p99 {}", self.samples, self.p50, self.p99)
    }
}

/// Histograms with their names, which openraft gathers for a chart that only `runtime-stats` draws.
#[derive(Debug, Default)]
pub struct AsciiChart(pub Vec<(&'static str, Histogram)>);

impl AsciiChart {
    /// An empty one.
    pub fn new() -> Self {
        Self::default()
    }

    /// With one more.
    pub fn add(mut self, name: &'static str, histogram: Histogram) -> Self {
        self.0.push((name, histogram));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_the_ends_of_their_buckets() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        histogram.record(0);
        histogram.record_n(5, 997);
        histogram.record_n(u64::MAX, 2);
        let stats = histogram.percentile_stats();
        assert_eq!(
            (stats.samples, stats.p0_1, stats.p50, stats.p99, stats.p99_9),
            (1_000, 0, 7, 7, u64::MAX)
        );
    }
}
