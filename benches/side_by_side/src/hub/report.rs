//! Medians over rounds: one table for people, one JSON file with every round.

use std::{collections::BTreeMap, fmt, path::Path, time::Duration};

use anyhow::{Context, Result};
use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;
use serde_json::json;

use super::{Options, deploy::Saturation, options::Row};
use crate::{
    machine::Machine,
    report::or_none,
    scale::Times,
    spread::{Spread, grouped, ratio, short},
};

/// What is measured in one turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Side {
    #[serde(rename = "quorate")]
    Quorate,
    /// JetStream with `sync_interval: always`, which promises what Quorate does.
    #[serde(rename = "jetstream-always")]
    Synced,
    /// JetStream as it comes. It acknowledges a message before that is on a disk.
    #[serde(rename = "jetstream-default")]
    Unsynced,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Quorate => "Quorate",
            Self::Synced => "JetStream, sync always",
            Self::Unsynced => "JetStream, default",
        })
    }
}

/// What one row did in one round.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Figures {
    /// None where only times mean something.
    pub per_second: Option<f64>,
    #[serde(flatten)]
    pub times: Times,
}

impl Figures {
    /// # Errors
    /// There are no times.
    pub fn of(per_second: Option<f64>, times: Vec<Duration>) -> Result<Self> {
        let times = Times::of(times).context("nothing was measured: raise --seconds")?;
        Ok(Self { per_second, times })
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(per_second) = self.per_second {
            write!(f, "{}/s, ", grouped(per_second))?;
        }
        let [p50, p99, max] = [self.times.p50_ms, self.times.p99_ms, self.times.last_ms].map(short);
        write!(
            f,
            "p50 {p50} ms, p99 {p99} ms, max {max} ms, of {}",
            grouped(self.times.count as f64)
        )
    }
}

/// Every figure measured.
pub struct Report<'a> {
    options: &'a Options,
    machine: Machine,
    versions: Vec<String>,
    /// By round, in order.
    rows: BTreeMap<(Row, Side), Vec<Figures>>,
    pub saturations: Vec<Saturation>,
}

impl<'a> Report<'a> {
    pub fn new(options: &'a Options, machine: Machine, versions: Vec<String>) -> Self {
        Self {
            options,
            machine,
            versions,
            rows: BTreeMap::new(),
            saturations: Vec::new(),
        }
    }

    pub fn add(&mut self, row: Row, side: Side, figures: Figures) {
        self.rows.entry((row, side)).or_default().push(figures);
    }

    /// The table, with what it was measured on above it and the terms below it.
    pub fn text(&self) -> String {
        let mut table = Table::new();
        let header = ["what", "system", "messages", "ratio", "p50", "p99", "p99 ratio"];
        table.load_style(presets::ASCII_MARKDOWN).set_header(header);
        for &(row, side) in self.rows.keys() {
            table.add_row(self.cells(row, side));
        }
        for column in table.column_iter_mut().skip(2) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        format!("{}\n\n{table}\n{}", self.heading(), self.footnote())
    }

    fn heading(&self) -> String {
        let Machine {
            cores,
            kernel,
            fdatasync_p50_ms,
            fdatasync_p99_ms,
        } = &self.machine;
        format!(
            "{}: three members each, driven in turn on one machine ({cores} cores, Linux {kernel}; 4 KiB fdatasync p50 \
             {fdatasync_p50_ms:.2} ms, p99 {fdatasync_p99_ms:.2} ms).\nMessages have 256 B, and {} are in flight at most. One \
             counts when it is received and, if it is durable, acknowledged. Its time ends when it is received.\nMedian over \
             rounds of {} s (least–most); a ratio above 1 is in Quorate's favour.",
            self.versions.join(" and "),
            grouped(self.options.window as f64),
            self.options.seconds,
        )
    }

    fn spread(&self, row: Row, side: Side, of: fn(&Figures) -> Option<f64>) -> Option<Spread> {
        Spread::of(self.rows.get(&(row, side))?.iter().filter_map(of).collect())
    }

    fn cells(&self, row: Row, side: Side) -> [String; 7] {
        let per_second = |side| self.spread(row, side, |figures| figures.per_second);
        let p50 = self.spread(row, side, |figures| Some(figures.times.p50_ms));
        let p99 = |side| self.spread(row, side, |figures| Some(figures.times.p99_ms));
        let beside = |ratio: Option<String>| ratio.filter(|_| side != Side::Quorate);
        [
            Some(self.options.name(row)),
            Some(side.to_string()),
            per_second(side).map(|spread| spread.text(grouped, "/s")),
            beside(ratio([per_second(Side::Quorate), per_second(side)])),
            p50.map(|spread| spread.text(short, " ms")),
            p99(side).map(|spread| spread.text(short, " ms")),
            beside(ratio([p99(side), p99(Side::Quorate)])),
        ]
        .map(or_none)
    }

    fn footnote(&self) -> String {
        let all = || self.saturations.iter();
        let Some(load) = Spread::of(all().map(|one| one.messages_per_second).collect()) else {
            return String::new();
        };
        let terms: Vec<_> = all()
            .map(|one| format!("{} → {}", one.term_before, one.term_after))
            .collect();
        let verdict = match all().filter(|one| one.term_after != one.term_before).count() {
            0 => "there was no election".to_owned(),
            rounds => format!("there was an election in {rounds} of {} rounds", terms.len()),
        };
        let p99 = |row| self.spread(row, Side::Quorate, |figures| Some(figures.times.p99_ms));
        let slower = ratio([p99(Row::DeploySaturated), p99(Row::DeployIdle)]);
        format!(
            "\nThe saturated hub carried durable messages at {}.{}\nThe terms before and after were {}: {verdict}.\n",
            load.text(grouped, "/s"),
            slower.map_or_else(String::new, |times| format!(
                " The p99 of deploys was {times} the idle one."
            )),
            terms.join(", "),
        )
    }

    /// Writes every round's figures to `path`.
    pub fn write_json(&self, path: &Path) -> Result<()> {
        let rows = self.rows.iter();
        let rows = rows.map(|((row, side), rounds)| json!({ "row": row, "system": side, "rounds": rounds }));
        let all = json!({
            "machine": self.machine,
            "versions": self.versions,
            "seconds": self.options.seconds,
            "window": self.options.window,
            "batch": self.options.batch,
            "subscribers": self.options.subscribers,
            "rows": rows.collect::<Vec<_>>(),
            "saturations": self.saturations,
        });
        std::fs::write(path, format!("{all:#}\n"))
            .with_context(|| format!("{} cannot be written", path.display()))
    }
}
