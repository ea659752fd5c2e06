//! Finds where a reader with `tail` or `since` starts.
//!
//! A long or slowly written line is stored as several records, and records of the other stream may lie between them. Lines are
//! selected whole, by the position and time of their last record.

use std::collections::VecDeque;

use crate::{OutputLine, OutputQuery, OutputSource};

#[derive(Debug, Default)]
pub struct OutputStart {
    /// All records with a greater number are selected.
    pub after: u64,
    /// The numbers of earlier records that belong to a selected line, in order.
    pub carried: VecDeque<u64>,
}

impl OutputStart {
    pub fn find(records: impl Iterator<Item = OutputLine>, query: &OutputQuery) -> Self {
        // `ends` has the last record of each line. `open` and `parts` hold indexes into it.
        let (mut ends, mut parts, mut open) = (Vec::new(), Vec::new(), [None; 2]);
        let (mut too_old, mut is_recent) = (0, false);
        for record in records {
            is_recent |= record.at >= query.since;
            if !is_recent {
                too_old = record.number;
            }
            if record.source == OutputSource::Note {
                // No line continues over a restart or dropped output.
                open = [None; 2];
                continue;
            }
            let open = &mut open[usize::from(record.source == OutputSource::Stderr)];
            let line: usize = open.take().unwrap_or_else(|| {
                ends.push(0);
                ends.len() - 1
            });
            ends[line] = record.number;
            if record.partial {
                *open = Some(line);
                parts.push((record.number, line));
            }
        }
        let mut sorted = ends.clone();
        sorted.sort_unstable();
        let tail = query.tail.and_then(|tail| usize::try_from(tail).ok());
        let before_tail = tail.and_then(|tail| sorted.into_iter().nth_back(tail));
        let after = too_old.max(before_tail.unwrap_or(0));
        parts.retain(|(number, line)| *number <= after && ends[*line] > after);
        Self {
            after,
            carried: parts.into_iter().map(|(number, _)| number).collect(),
        }
    }

    /// Applies a query to a log that is in memory, with the same result as a runner's reader.
    pub fn select(records: Vec<OutputLine>, query: &OutputQuery) -> Vec<OutputLine> {
        let Self { after, mut carried } = match query.after {
            0 => Self::find(records.iter().cloned(), query),
            after => Self {
                after,
                ..Self::default()
            },
        };
        let selected = records.into_iter().filter_map(|record| {
            if carried.front() != Some(&record.number) {
                return (record.number > after).then_some(record);
            }
            carried.pop_front();
            // Renumbered to lead up to the other records, because a gap is reported as lost lines.
            let number = after.saturating_sub(carried.len() as u64);
            Some(OutputLine { number, ..record })
        });
        selected.collect()
    }
}
