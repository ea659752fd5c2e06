//! Repeating schedules: fixed periods, and cron expressions in a time zone.
//!
//! Apply never evaluates a cron expression, because managers of different releases can have different time zone rules. The leader
//! computes the times and proposes them.

use std::{cell::Cell, cmp::Ordering};

use croner::{
    CivilDateTime, Cron, CronDateTime, CronError, Resolution, Weekday,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Timestamp, hub::shortened, text::sanitize};

const MAX_CRON_BYTES: usize = 200;

/// Room for any explanation of the parser, which may quote the expression.
const MAX_EXPLANATION: usize = 3 * MAX_CRON_BYTES;

/// The time zone lookups of one search. Crossing the gap of a clock change takes one for each skipped second, so an expression
/// that matches only in that gap would otherwise need ten million.
const MAX_LOOKUPS: u32 = 10_000;

/// Missed cron occurrences are counted up to this number.
const MAX_COUNTED: u32 = 100;

/// With [`MissedPolicy::Skip`], an occurrence that is later than this is dropped.
const SKIP_AFTER_MILLIS: u64 = 60_000;

/// The treatment of occurrences that could not happen on time, for example because the cluster was down or the agent was stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MissedPolicy {
    /// All missed occurrences become one.
    #[default]
    Merge,
    /// As `merge`, but nothing happens if the last occurrence is more than a minute late.
    Skip,
    /// Each missed occurrence happens, in order.
    All,
}

/// A rule that yields a sequence of times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recurrence {
    /// A fixed period in milliseconds, counted from the previous due time, so that delays do not add up.
    Every(u64),
    /// A cron expression.
    Cron {
        /// Five fields, or six with the seconds first.
        expression: String,
        /// An IANA time zone name.
        timezone: String,
    },
}

/// The result of evaluating a due schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Occurrence {
    /// The due time of the occurrence that happens now; `None` if nothing happens.
    pub due: Option<Timestamp>,
    /// The number of occurrences that were merged or skipped.
    pub missed: u32,
    /// The next due time; `None` if there is none.
    pub next: Option<Timestamp>,
}

/// The parser accepts a step without a full range, such as `0/15` or `/15`.
fn parser() -> CronParser {
    CronParser::builder()
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .sloppy_ranges(true)
        .build()
}

/// A time that counts the lookups of a search, and ends the search after [`MAX_LOOKUPS`].
#[derive(Clone)]
struct Metered<'a, T>(T, &'a Cell<u32>);

impl<T: CronDateTime> CronDateTime for Metered<'_, T> {
    fn to_civil(&self) -> CivilDateTime {
        self.0.to_civil()
    }

    fn civil_weekday(&self) -> Weekday {
        self.0.civil_weekday()
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        if self.1.get() >= MAX_LOOKUPS {
            return Err(CronError::TimeSearchLimitExceeded);
        }
        self.1.set(self.1.get() + 1);
        Ok(match self.0.resolve_civil(civil)? {
            Resolution::Single(time) => Resolution::Single(Self(time, self.1)),
            Resolution::Ambiguous(earlier, later) => {
                Resolution::Ambiguous(Self(earlier, self.1), Self(later, self.1))
            }
            Resolution::Gap => Resolution::Gap,
        })
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        Some(Self(self.0.checked_add_seconds(seconds)?, self.1))
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp_instant(&other.0)
    }
}

struct Calendar(Cron, TimeZone);

impl Calendar {
    fn parse(expression: &str, timezone: &str) -> Result<Self, String> {
        let invalid = |why: &str| {
            format!(
                "`{}` is not a valid cron expression ({}): use five fields such as `30 9 * * MON-FRI`, or six with the seconds first",
                shortened(expression),
                sanitize(why.trim_end_matches('.'), MAX_EXPLANATION)
            )
        };
        if expression.len() > MAX_CRON_BYTES {
            return Err(invalid("it has more than 200 bytes"));
        }
        let cron = parser().parse(expression);
        let cron = cron.map_err(|why| invalid(&why.to_string()))?;
        let zone = TimeZone::get(timezone).ok().filter(|zone| !zone.is_unknown());
        let zone = zone.ok_or_else(|| {
            let name = shortened(timezone);
            format!("`{name}` is not a known time zone: use an IANA name such as `Europe/Berlin`, or `UTC`")
        })?;
        Ok(Self(cron, zone))
    }

    /// The first occurrence after `from`, or the last one up to it.
    fn search(&self, from: Timestamp, forward: bool) -> Option<Timestamp> {
        self.search_counting(from, forward, &Cell::new(0))
    }

    fn search_counting(&self, from: Timestamp, forward: bool, lookups: &Cell<u32>) -> Option<Timestamp> {
        // Occurrences are whole seconds.
        let from = jiff::Timestamp::from_second(i64::try_from(from.0 / 1000).ok()?).ok()?;
        let from = Metered(from.to_zoned_datetime(self.1.clone()), lookups);
        let found = match forward {
            true => self.0.find_next_occurrence(&from, false),
            false => self.0.find_previous_occurrence(&from, true),
        };
        let millis = found.ok()?.0.timestamp().as_millisecond();
        u64::try_from(millis).ok().map(Timestamp)
    }
}

impl Recurrence {
    /// Validates the rule.
    ///
    /// # Errors
    /// A message that names the problem.
    pub fn check(&self) -> Result<(), String> {
        match self {
            Self::Every(1000..=super::MAX_TIMER_MILLIS) => Ok(()),
            Self::Every(_) => Err("`every_seconds` must be between 1 second and 100 years".into()),
            Self::Cron { expression, timezone } => {
                let first = Calendar::parse(expression, timezone)?.search(Timestamp(0), true);
                let never = || format!("the cron expression `{}` matches no date", shortened(expression));
                first.map(drop).ok_or_else(never)
            }
        }
    }

    /// The first occurrence after `time`.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Every(period) => time.0.checked_add(*period).map(Timestamp),
            Self::Cron { expression, timezone } => {
                Calendar::parse(expression, timezone).ok()?.search(time, true)
            }
        }
    }

    /// The last occurrence from `due` up to `now`, and how many there were before it.
    fn latest(&self, due: Timestamp, now: Timestamp) -> Option<(Timestamp, u32)> {
        match self {
            Self::Every(period) => {
                let passed = now.0.checked_sub(due.0)?.checked_div(*period)?;
                let missed = u32::try_from(passed).unwrap_or(u32::MAX);
                Some((Timestamp(due.0 + passed * period), missed))
            }
            Self::Cron { expression, timezone } => {
                let calendar = Calendar::parse(expression, timezone).ok()?;
                let mut latest = due;
                for missed in 0..MAX_COUNTED {
                    match calendar.search(latest, true) {
                        Some(next) if next <= now => latest = next,
                        _ => return Some((latest, missed)),
                    }
                }
                Some((calendar.search(now, false)?, MAX_COUNTED))
            }
        }
    }
}

impl Occurrence {
    /// Sets the first due time of a new schedule.
    pub fn first(next: Option<Timestamp>) -> Self {
        Self {
            due: None,
            missed: 0,
            next,
        }
    }

    /// Evaluates a schedule that became due at `due`, which is not after `now`. Without a `rule` it occurs only once.
    pub fn of(rule: Option<&Recurrence>, policy: MissedPolicy, due: Timestamp, now: Timestamp) -> Self {
        let merging = rule.filter(|_| policy != MissedPolicy::All);
        let (latest, missed) = merging.and_then(|rule| rule.latest(due, now)).unwrap_or((due, 0));
        let is_skipped = policy == MissedPolicy::Skip && now.0.saturating_sub(latest.0) > SKIP_AFTER_MILLIS;
        Self {
            due: (!is_skipped).then_some(latest),
            missed: missed.saturating_add(is_skipped.into()),
            next: rule.and_then(|rule| rule.next_after(latest)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        Timestamp(text.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64)
    }

    fn cron(expression: &str, timezone: &str) -> Recurrence {
        let (expression, timezone) = (expression.into(), timezone.into());
        Recurrence::Cron { expression, timezone }
    }

    #[test]
    fn a_daily_time_occurs_once_on_the_days_when_the_clocks_change() {
        let nightly = cron("30 2 * * *", "Europe/Berlin");
        for (after, next) in [
            // 02:30 does not exist on this day, so the occurrence is at the end of the gap.
            ("2026-03-28T12:00:00Z", "2026-03-29T01:00:00Z"),
            ("2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"),
            // 02:30 exists twice on this day.
            ("2026-10-24T12:00:00Z", "2026-10-25T00:30:00Z"),
            ("2026-10-25T00:30:00.900Z", "2026-10-26T01:30:00Z"),
        ] {
            assert_eq!(nightly.next_after(at(after)), Some(at(next)), "after {after}");
        }
    }

    #[test]
    fn missed_occurrences_follow_the_policy() {
        let hour = |hour: u64| Timestamp(hour * 3_600_000);
        let late = Timestamp(hour(4).0 + 61_000);
        for rule in [Recurrence::Every(hour(1).0), cron("0 * * * *", "UTC")] {
            let of = |policy, now| {
                let Occurrence { due, missed, next } = Occurrence::of(Some(&rule), policy, hour(1), now);
                (due, missed, next.unwrap())
            };
            assert_eq!(of(MissedPolicy::Merge, late), (Some(hour(4)), 3, hour(5)));
            assert_eq!(of(MissedPolicy::All, late), (Some(hour(1)), 0, hour(2)));
            assert_eq!(of(MissedPolicy::Skip, late), (None, 4, hour(5)));
            assert_eq!(of(MissedPolicy::Skip, hour(4)), (Some(hour(4)), 3, hour(5)));
            let (due, _, next) = of(MissedPolicy::Merge, hour(9000));
            assert_eq!((due, next), (Some(hour(9000)), hour(9001)));
        }
    }

    #[test]
    fn invalid_rules_are_named() {
        for (rule, words) in [
            (cron("61 * * * *", "UTC"), "not a valid cron expression"),
            (cron("@reboot", "UTC"), "at application startup instead)"),
            (cron("60/15 * * * *", "UTC"), "not a valid cron expression"),
            (cron("0/0 * * * *", "UTC"), "not a valid cron expression"),
            (cron("", "UTC"), "not a valid cron expression"),
            (cron("0 0 30 2 *", "UTC"), "matches no date"),
            (cron("* * * * *", "Mars/Olympus"), "not a known time zone"),
            (cron("* * * * *", "Etc/Unknown"), "not a known time zone"),
            (Recurrence::Every(999), "`every_seconds`"),
        ] {
            let error = rule.check().unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        cron("*/5 * * * * *", "America/New_York").check().unwrap();
    }

    #[test]
    fn a_step_without_a_full_range_works() {
        for (minutes, next) in [
            ("0/15", 30),
            ("5/15", 35),
            ("1,/15", 30),
            ("*/15", 30),
            ("5-59/15", 35),
        ] {
            let expression = format!("{minutes} * * * *");
            let rule = cron(&expression, "UTC");
            rule.check().unwrap();
            assert_eq!(
                rule.next_after(Timestamp(20 * 60_000)),
                Some(Timestamp(next * 60_000))
            );
        }
    }

    #[test]
    fn a_search_is_bounded_and_still_finds_rare_occurrences() {
        let (now, lookups) = (at("2026-03-28T12:00:00Z"), Cell::new(0));
        let always_skipped = Calendar::parse("* * 2 * 3 0L", "Europe/Berlin").unwrap();
        assert_eq!(always_skipped.search_counting(now, true, &lookups), None);
        assert_eq!(lookups.get(), MAX_LOOKUPS);
        for (expression, timezone, next) in [
            ("* * 2 * * *", "Europe/Berlin", "2026-03-30T00:00:00Z"),
            // The clocks skip two hours there.
            ("* * 1,2 * * *", "Antarctica/Troll", "2026-03-29T23:00:00Z"),
            ("0 0 * 2 5#5", "UTC", "2036-02-29T00:00:00Z"),
        ] {
            assert_eq!(
                cron(expression, timezone).next_after(now),
                Some(at(next)),
                "{expression}"
            );
        }
    }
}
