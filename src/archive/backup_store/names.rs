//! The file names of scheduled backups, and the choice of those to delete or to restore.

use std::{cmp::Reverse, collections::BTreeSet, fmt, time::Duration};

use jiff::{civil::DateTime, tz::TimeZone};

use crate::model::{Revision, Timestamp};

pub(super) const PREFIX: &str = "quorate-";
const TIME: &str = "%Y%m%dT%H%M%SZ";

/// `quorate-TIME-CLUSTER-REVISION.backup`, with the time in UTC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupName {
    time: jiff::Timestamp,
    pub cluster: String,
    revision: Revision,
}

impl BackupName {
    pub fn new(at: Timestamp, cluster: &str, revision: Revision) -> Self {
        let second = i64::try_from(at.0 / 1000).unwrap_or_default();
        Self {
            time: jiff::Timestamp::from_second(second).unwrap_or_default(),
            cluster: cluster.into(),
            revision,
        }
    }

    /// Accepts only the exact text that [`fmt::Display`] writes, so that other files are never touched.
    pub fn parse(text: &str) -> Option<Self> {
        let inner = text.strip_prefix(PREFIX)?.strip_suffix(".backup")?;
        let (time, rest) = inner.split_once('-')?;
        let (cluster, revision) = rest.split_once('-')?;
        let time = DateTime::strptime(TIME, time).ok()?;
        let name = Self {
            time: TimeZone::UTC.to_timestamp(time).ok()?,
            cluster: cluster.into(),
            revision: revision.parse().ok()?,
        };
        let is_id = cluster.chars().all(|c| c.is_ascii_alphanumeric());
        (is_id && name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = self.time.strftime(TIME);
        write!(f, "{PREFIX}{time}-{}-{}.backup", self.cluster, self.revision)
    }
}

/// The rules for deleting old backups.
pub struct Retention {
    /// Zero keeps all.
    pub keep: usize,
    pub every: Duration,
    /// Backups up to this revision stay, because they may have blobs that the later ones lack.
    pub protected: Revision,
}

impl Retention {
    /// The backups of the same cluster that can be deleted now that `saved` exists.
    ///
    /// The newest `keep` stay. So does the last one of each of the newest `keep` intervals, so that a burst of unscheduled backups
    /// does not displace the history.
    pub fn expired(&self, saved: &BackupName, mut all: Vec<BackupName>) -> Vec<BackupName> {
        if self.keep == 0 {
            return Vec::new();
        }
        all.retain(|one| {
            one.cluster == saved.cluster && one.revision > self.protected && one.revision < saved.revision
        });
        all.sort_by_key(|one| Reverse(one.revision));
        let interval = |one: &BackupName| one.time.as_second().unsigned_abs() / self.every.as_secs().max(1);
        let (mut intervals, mut rank) = (BTreeSet::from([interval(saved)]), 1);
        all.retain(|one| {
            rank += 1;
            let ends_interval = intervals.len() < self.keep && intervals.insert(interval(one));
            rank > self.keep && !ends_interval
        });
        all
    }
}

/// The last backup of each cluster, newest first.
pub(super) fn last_of_each_cluster(all: &[BackupName]) -> Vec<&BackupName> {
    // Within a cluster, revisions are more reliable than clocks.
    let mut last: Vec<_> = all.iter().collect();
    last.sort_by_key(|one| Reverse(one.revision));
    let mut seen = BTreeSet::new();
    last.retain(|one| seen.insert(one.cluster.clone()));
    last.sort_by_key(|one| Reverse(one.time));
    last
}

/// Whether another cluster has written a backup since the first one of `cluster`. A restored cluster and its predecessor do not
/// overlap.
pub(super) fn overlaps(all: &[BackupName], cluster: &str) -> bool {
    let (own, others): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.cluster == cluster);
    let began = own.iter().map(|one| one.time).min();
    began.is_some_and(|began| others.iter().any(|one| one.time >= began))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(cluster: &str, hour: u64) -> BackupName {
        BackupName::new(Timestamp(hour * 3_600_000), cluster, hour)
    }

    #[test]
    fn only_exact_names_are_backups() {
        let text = "quorate-19700102T010000Z-abc-25.backup";
        assert_eq!(name("abc", 25).to_string(), text);
        assert_eq!(BackupName::parse(text), Some(name("abc", 25)));
        for other in [
            format!("{text}.partial"),
            text.replace("-25", "-025"),
            text.replace("abc", "a/c"),
            text.replace("0102", "1302"),
        ] {
            assert_eq!(BackupName::parse(&other), None, "{other}");
        }
    }

    #[test]
    fn extra_backups_do_not_displace_daily_ones_and_other_clusters_are_untouched() {
        let expired = |keep, protected| {
            let own = [1, 25, 49, 73, 74, 75, 76, 77, 78].map(|hour| name("a", hour));
            let all = own.into_iter().chain([name("b", 2)]).collect();
            let retention = Retention {
                keep,
                every: Duration::from_secs(24 * 3600),
                protected,
            };
            let expired = retention.expired(&name("a", 77), all);
            expired.iter().map(|one| one.revision).collect::<Vec<_>>()
        };
        assert_eq!(expired(3, 0), [74, 73, 1]);
        assert_eq!(expired(1, 0), [76, 75, 74, 73, 49, 25, 1]);
        assert_eq!(expired(1, 74), [76, 75]);
        assert!(expired(0, 0).is_empty());
    }

    #[test]
    fn the_newest_backup_is_ambiguous_only_between_concurrent_clusters() {
        let restored = [name("old", 1), name("old", 2), name("new", 4), name("new", 3)];
        assert_eq!(
            last_of_each_cluster(&restored),
            [&name("new", 4), &name("old", 2)]
        );
        assert!(!overlaps(&restored, "new"));
        assert!(overlaps(&[name("a", 1), name("b", 2), name("a", 3)], "a"));
    }
}
