//! Progress of long work, on standard error.

use std::collections::BTreeMap;

use indicatif::{ProgressBar, ProgressStyle};

use crate::model::text::{escaped, for_people};

/// A bar for so many bytes. It shows only on a terminal, and is gone once it is dropped.
pub(crate) fn of_bytes(total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {bytes_per_sec}");
    ProgressBar::new(total).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Like [`of_bytes`], with the name of the step in front. It is erased when it is dropped.
pub(crate) fn labelled(label: &str, total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {bytes}/{total_bytes}, {bytes_per_sec}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(total)
        .with_style(style)
        .with_message(label.to_owned())
}

/// A line about each of several things, whenever there is something new to say of it.
#[derive(Debug, Default)]
pub(crate) struct Lines(BTreeMap<String, String>);

impl Lines {
    pub(crate) fn show(&mut self, about: &str, line: String) {
        if self.0.get(about) != Some(&line) {
            eprintln!("{}", escaped(&for_people(&format!("{about} {line}"))));
            self.0.insert(about.to_owned(), line);
        }
    }
}
