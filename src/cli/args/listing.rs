//! The options that every list has: which objects, in which order, once or whenever they change.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    CliError,
    client::{ClientError, Page, types::List},
    connection::timeouts::patiently,
    model::Selector,
    output::{
        Head, Object, Output, Row, aligned, all_pages, as_sent,
        format::{bare, path},
        name_of, objects, print_on,
    },
};

/// The least time between two looks of `--watch`.
const LOOK: Duration = Duration::from_secs(1);

/// Columns that change as time passes, while the object stays as it is.
const BY_TIME: [&str; 4] = ["AGE", "EXPIRES", "CLOCK", "CERT ENDS"];

/// Which objects of a list, and how.
#[derive(Debug, Args)]
pub struct Listing {
    /// Filter by labels, such as `tier=web,!canary`
    #[arg(short = 'l', long)]
    selector: Option<Selector>,
    /// Filter by column values, such as `state!=running` or `restarts>3`
    #[arg(long, visible_alias = "field-selector", value_name = "SELECTOR")]
    filter: Option<Selector>,
    /// Sort by a column, such as `age`, or by a JSON field, such as `.spec.replicas`
    #[arg(long, value_name = "COLUMN")]
    sort_by: Option<String>,
    /// Maximum number of objects to show
    #[arg(long, value_name = "COUNT", conflicts_with = "watch", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Keep running, and print each object again when it changes
    #[arg(short, long)]
    watch: bool,
    /// Read from one manager without a quorum; the result may be out of date
    #[arg(long)]
    stale: bool,
}

/// Who looks at the labels of a list's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Labelled {
    /// The API does.
    ByApi,
    /// The command line does.
    Here,
    /// They have none.
    Not,
}

impl Listing {
    /// Shows the list whose pages `fetch` gives.
    pub(crate) async fn show<R: Row + Serialize>(
        &self,
        output: &Output,
        labelled: Labelled,
        fetch: impl AsyncFn(&Page) -> Result<List<R>, ClientError>,
    ) -> Result<(), CliError> {
        let page = self.page(R::head, labelled)?;
        let all = async || all_pages(page.clone(), &fetch).await;
        let mut list = all().await?;
        let mut chosen = self.chosen(R::head, objects(&list), labelled)?;
        if !self.watch {
            return output.objects(R::head, &chosen);
        }
        let (mut shown, mut pause) = (Shown::default(), LOOK);
        while shown.changes(output, R::head, &chosen.items)? {
            sleep(pause).await;
            let began = Instant::now();
            list = patiently(&all).await?;
            chosen = self.chosen(R::head, objects(&list), labelled)?;
            // A long list is asked for less often.
            pause = (began.elapsed() * 4).clamp(LOOK, 10 * LOOK);
        }
        Ok(())
    }

    /// What the API is asked for.
    fn page(&self, head: Head, labelled: Labelled) -> Result<Page, CliError> {
        let selector = self.selector.as_ref().filter(|selector| !selector.is_empty());
        if selector.is_some() && labelled == Labelled::Not {
            return Err(CliError::usage(
                "these objects have no labels",
                format!(
                    "use --filter with one of these columns: {}",
                    columns(head).join(", ")
                ),
            ));
        }
        let by_api = labelled == Labelled::ByApi;
        let needs_all = self.filter.is_some() || self.sort_by.is_some() || selector.is_some() && !by_api;
        Ok(Page {
            consistency: self.stale.then(|| "stale".to_owned()),
            limit: self.limit.filter(|_| !needs_all).map(|limit| limit as usize),
            selector: selector.filter(|_| by_api).map(ToString::to_string),
            ..Page::default()
        })
    }

    /// What is shown of the API's answer.
    fn chosen<'a>(
        &self,
        head: Head,
        mut list: List<&'a dyn Object>,
        labelled: Labelled,
    ) -> Result<List<&'a dyn Object>, CliError> {
        if let Some(selector) = self.selector.as_ref().filter(|_| labelled == Labelled::Here) {
            list.items.retain(|&item| {
                let item = as_sent::json(item);
                selector.holds(|key| item["labels"][key].as_str())
            });
        }
        if let Some(filter) = &self.filter {
            let unknown = RefCell::new(None);
            list.items.retain(|&item| {
                let cells = as_sent::cells(head, item, true);
                filter.holds(|key| match column(head, key) {
                    Ok(at) => cells.get(at),
                    Err(failure) => {
                        unknown.replace(Some(failure));
                        None
                    }
                })
            });
            unknown.into_inner().map_or(Ok(()), Err)?;
        }
        if let Some(by) = &self.sort_by {
            sort(head, &mut list.items, by)?;
        }
        list.items
            .truncate(self.limit.map_or(usize::MAX, |limit| limit as usize));
        Ok(list)
    }
}

/// The columns, as options name them.
fn columns(head: Head) -> Vec<String> {
    head(true).into_iter().map(as_option).collect()
}

fn as_option(column: &str) -> String {
    column.to_lowercase().replace([' ', '_'], "-")
}

fn column(head: Head, name: &str) -> Result<usize, CliError> {
    let (all, wanted) = (columns(head), as_option(name));
    let unknown = || {
        CliError::usage(
            format!("there is no column `{name}`"),
            format!("use one of {}", all.join(", ")),
        )
    };
    all.iter().position(|one| *one == wanted).ok_or_else(unknown)
}

fn sort(head: Head, items: &mut [&dyn Object], by: &str) -> Result<(), CliError> {
    if by.starts_with(['.', '$', '{']) {
        let path = path(by.trim_matches(['{', '}']))
            .map_err(|why| CliError::usage(why, "pass a JSONPath or a column name to --sort-by"))?;
        let field = |item: &dyn Object| path.query(&as_sent::json(item)).first().map(bare);
        if !items.is_empty() && items.iter().all(|&item| field(item).is_none()) {
            return Err(CliError::usage(
                format!("no object has the field `{by}`"),
                "`-o json` shows the available fields",
            ));
        }
        items.sort_by_cached_key(|&item| field(item).map(rank));
    } else {
        let at = column(head, by)?;
        items.sort_by_cached_key(|&item| as_sent::cells(head, item, true).into_iter().nth(at).map(rank));
    }
    Ok(())
}

/// Orders cells as people read them: `90s` before `5m`, and `900 B` before `1.5 KiB`. Words come after figures.
fn rank(cell: String) -> (u128, String) {
    let text = cell.strip_prefix("in ").unwrap_or(&cell);
    let text = text.split('/').next().unwrap_or_default();
    let unit = text.trim_start_matches(|sign: char| sign.is_ascii_digit() || sign == '.');
    let factor: Option<u64> = match unit.trim() {
        "" | "s" | "B" => Some(1),
        "m" => Some(60),
        "h" => Some(3600),
        "d" => Some(86_400),
        "KiB" => Some(1 << 10),
        "MiB" => Some(1 << 20),
        "GiB" => Some(1 << 30),
        "TiB" => Some(1 << 40),
        _ => None,
    };
    let number = text[..text.len() - unit.len()].parse::<f64>().ok();
    let tenths = number
        .zip(factor)
        .map(|(number, factor)| (number * 10.0 * factor as f64) as u128);
    (tenths.unwrap_or(u128::MAX), cell)
}

/// What a watch has shown.
#[derive(Default)]
struct Shown {
    /// Of each object what counts as a change, by its name.
    objects: BTreeMap<String, Value>,
    /// The widest cell of each column so far. Empty before the first look.
    widths: Vec<usize>,
}

impl Shown {
    /// Shows what is new, changed or gone; whether anybody still reads.
    fn changes(&mut self, output: &Output, head: Head, items: &[&dyn Object]) -> Result<bool, CliError> {
        let (columns, mut before) = (head(output.wide()), std::mem::take(&mut self.objects));
        let mut changed = Vec::new();
        for &item in items {
            let now = if output.is_table() {
                let cells = columns.iter().zip(as_sent::cells(head, item, output.wide()));
                cells
                    .filter(|(column, _)| !BY_TIME.contains(column))
                    .map(|(_, cell)| cell)
                    .collect()
            } else {
                as_sent::json(item)
            };
            let name = name_of(item.row(false));
            if before.remove(&name).as_ref() != Some(&now) {
                changed.push(item);
            }
            self.objects.insert(name, now);
        }
        let gone = before.into_keys();
        if output.is_table() {
            let first = (self.widths.is_empty() && output.has_headers())
                .then(|| columns.iter().map(ToString::to_string).collect());
            let rows = first.into_iter().chain(
                changed
                    .iter()
                    .map(|item| as_sent::cells(head, *item, output.wide())),
            );
            return self.print(
                rows.chain(gone.map(|name| vec![name, "gone".to_owned()]))
                    .collect(),
            );
        }
        let gone = gone.map(|name| json!({"name": name, "gone": true}));
        for value in changed.iter().map(|item| as_sent::json(*item)).chain(gone) {
            if !output.line(&value)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Prints rows below those from before, in the same columns as far as they fit.
    fn print(&mut self, rows: Vec<Vec<String>>) -> Result<bool, CliError> {
        for row in &rows {
            self.widths.resize(self.widths.len().max(row.len()), 0);
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = cell.chars().count().max(*width);
            }
        }
        let pad = |(cell, width): (String, &usize)| {
            let blanks = " ".repeat(width - cell.chars().count());
            cell + &blanks
        };
        let padded = |row: Vec<String>| row.into_iter().zip(&self.widths).map(pad).collect();
        print_on(aligned(rows.into_iter().map(padded)).as_bytes())
    }
}
