//! `/api/v1/tables`: compact rows that are filtered, counted, sorted and paged by the manager.
//!
//! A table scans light [`Entry`] values that borrow from the state, and builds rows only for the entries on the page. Unlike
//! lists, tables page by offset, so a row can be missed or repeated if the cluster changes between two pages.

pub(crate) mod agents;
pub(crate) mod containers;
pub(crate) mod mailboxes;
pub(crate) mod replicas;

use super::{
    filters::{AnyOf, MAX_OFFSET, TextFilter, number},
    ranking::{Ranked, Tally, Window},
};
use crate::{
    Routes,
    api_types::TablePage,
    http::{
        Problem,
        params::{Paging, Params, refused},
    },
    model::{Revision, Selector},
};

/// The parameters of every table.
const PARAMETERS: &[&str] = &[
    "consistency",
    "min_revision",
    "q",
    "state",
    "selector",
    "sort",
    "offset",
    "limit",
];

/// The parameters of a table of objects that namespaces own.
fn namespaced_parameters() -> Vec<&'static str> {
    [PARAMETERS, &["namespace"][..]].concat()
}

pub(super) fn routes(routes: Routes) -> Routes {
    mailboxes::routes(replicas::routes(containers::routes(agents::routes(routes))))
}

/// An object, as far as a table needs it to filter and sort.
trait Entry {
    type State: Ranked;

    /// The name, and a number that orders entries with the same name. The pair is unique in a table.
    fn name(&self) -> (&str, u32);

    fn state(&self) -> Self::State;

    /// The value of a sortable column other than `name` and `state`.
    fn value(&self, column: &str) -> Option<u64>;

    /// Whether the entry matches `q`, which is not empty.
    fn matches(&self, text: &TextFilter) -> bool;

    fn label(&self, key: &str) -> Option<&str>;
}

/// The filters, the order and the page that a request asks for.
struct TableQuery<S> {
    text: TextFilter,
    states: AnyOf<S>,
    selector: Selector,
    column: &'static str,
    descending: bool,
    window: Window,
}

impl<S: Ranked> TableQuery<S> {
    /// Parses the parameters of a table that can be sorted by `columns`.
    fn of(params: &Params, columns: &[&'static str]) -> Result<Self, Problem> {
        let Paging { limit, selector, .. } = Paging::of(params)?;
        let sort = params.get("sort").unwrap_or("name");
        let name = sort.strip_prefix('-').unwrap_or(sort);
        let column = columns.iter().copied().find(|column| *column == name).ok_or_else(|| {
            refused(format!(
                "`sort` is not a column of this table: use one of {}, with `-` in front for descending order",
                columns.join(", ")
            ))
        })?;
        Ok(Self {
            text: TextFilter::of(params)?,
            states: AnyOf::of(params, "state")?,
            selector,
            column,
            descending: sort.starts_with('-'),
            window: Window {
                offset: number(params, "offset", 0..=MAX_OFFSET, 0)?,
                limit,
            },
        })
    }

    /// Selects the requested page of `entries`, and calls `row` for each entry on it.
    fn page<E: Entry<State = S>, R>(
        &self,
        revision: Revision,
        entries: impl Iterator<Item = E>,
        mut row: impl FnMut(E) -> Option<R>,
    ) -> TablePage<R> {
        let (mut tally, mut matching) = (Tally::default(), Vec::new());
        for entry in entries {
            if (self.text.is_empty() || entry.matches(&self.text))
                && self.selector.holds(|key| entry.label(key))
            {
                let state = entry.state();
                tally.add(state, 1);
                if self.states.accepts(&state) {
                    matching.push((self.sort_key(&entry), entry));
                }
            }
        }
        let total = matching.len();
        let names_descend = self.descending && self.column == "name";
        let page = self.window.select(matching, |(a_key, a), (b_key, b)| {
            let (first, second) = if names_descend { (b, a) } else { (a, b) };
            a_key.cmp(b_key).then_with(|| first.name().cmp(&second.name()))
        });
        TablePage {
            revision,
            total,
            offset: self.window.offset,
            counts: tally.counts(),
            items: page.into_iter().filter_map(|(_, entry)| row(entry)).collect(),
        }
    }

    /// A number that ascends in the requested order. Entries without a value count as zero.
    fn sort_key(&self, entry: &impl Entry<State = S>) -> u64 {
        let value = match self.column {
            "name" => 0,
            "state" => entry.state().rank() as u64,
            column => entry.value(column).unwrap_or_default(),
        };
        if self.descending { u64::MAX - value } else { value }
    }
}
