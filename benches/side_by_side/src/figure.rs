//! A measured figure beside its goal, and the table of such figures.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use serde::Serialize;
use serde_json::Value;

use crate::{
    machine::Machine,
    spread::{Spread, short},
};

/// A row of the table.
#[derive(Debug, Serialize)]
pub struct Figure {
    name: String,
    unit: &'static str,
    /// The worst median that meets the goal, if there is one.
    goal: Option<f64>,
    higher_is_better: bool,
    /// One for each round.
    pub values: Vec<f64>,
}

impl Figure {
    /// A figure whose goal is an upper bound.
    pub fn new(name: impl Into<String>, unit: &'static str, goal: Option<f64>) -> Self {
        Self {
            name: name.into(),
            unit,
            goal,
            higher_is_better: false,
            values: Vec::new(),
        }
    }

    /// A figure whose goal is a lower bound.
    pub fn at_least(name: impl Into<String>, unit: &'static str, goal: f64) -> Self {
        Self {
            higher_is_better: true,
            ..Self::new(name, unit, Some(goal))
        }
    }

    pub fn with(mut self, value: f64) -> Self {
        self.values.push(value);
        self
    }

    /// Not a number if there are no values.
    pub fn median(&self) -> f64 {
        Spread::of(self.values.clone()).map_or(f64::NAN, |spread| spread.median)
    }

    fn cells(&self) -> Option<[String; 3]> {
        let (spread, unit) = (Spread::of(self.values.clone())?, format!(" {}", self.unit));
        let unit = unit.trim_end();
        let value = match self.values.len() {
            1 => format!("{}{unit}", short(spread.median)),
            _ => spread.text(short, unit),
        };
        let goal = self.goal.map(|goal| {
            let is_met = match self.higher_is_better {
                true => spread.median >= goal,
                false => spread.median <= goal,
            };
            format!("{goal}{unit}: {}", if is_met { "met" } else { "MISSED" })
        });
        Some([self.name.clone(), value, goal.unwrap_or_default()])
    }
}

/// The table of `figures`, below a line that names the build and the machine. `column` is the heading of the values.
pub fn table(version: &str, machine: &Machine, column: &str, figures: &[Figure]) -> String {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header(["what", column, "goal"]);
    table.add_rows(figures.iter().filter_map(Figure::cells));
    format!(
        "{version}; {} cores, Linux {}, fdatasync {:.2} ms\n\n{table}",
        machine.cores, machine.kernel, machine.fdatasync_p50_ms
    )
}

/// Writes a report as indented JSON.
pub fn write_json(path: &Path, report: &Value) -> Result<()> {
    fs::write(path, format!("{report:#}\n")).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn a_goal_is_an_upper_or_a_lower_bound() {
        let verdict = |figure: Figure, value| figure.with(value).cells().unwrap()[2].clone();
        assert_eq!(verdict(Figure::new("", "ms", Some(20.0)), 19.0), "20 ms: met");
        assert_eq!(verdict(Figure::new("", "ms", Some(20.0)), 21.0), "20 ms: MISSED");
        assert_eq!(verdict(Figure::at_least("", "/s", 20.0), 21.0), "20 /s: met");
        assert_eq!(verdict(Figure::at_least("", "/s", 20.0), 19.0), "20 /s: MISSED");
    }
}
