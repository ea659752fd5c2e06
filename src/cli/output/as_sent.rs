//! Output that shows what a newer manager sent, in place of the part of it that this program has types for.

use serde_json::{Value, json};

use super::{Data, Head, Object};
use crate::client::originals;

/// The JSON of an answer, or of an object in a list, as the manager sent it.
pub fn json(typed: &dyn Data) -> Value {
    let typed = json!(typed);
    originals::of(&typed).unwrap_or(typed)
}

/// The JSON of a typed answer and what the manager sent, if these differ.
pub fn both(typed: &dyn Data) -> Option<(Value, Value)> {
    let typed = originals::any().then(|| json!(typed))?;
    originals::of(&typed).map(|sent| (typed, sent))
}

/// The cells of an object, with the manager's words for unknown states.
pub fn cells(head: Head, object: &dyn Object, wide: bool) -> Vec<String> {
    let mut cells = object.row(wide);
    if let Some((typed, sent)) = both(object) {
        correct_row(&head(wide), &mut cells, &typed, &sent);
    }
    cells
}

/// Corrects a table that shows the answer itself, or the elements of one of its lists.
pub fn correct_table(head: &[&str], rows: &mut [Vec<String>], typed: &Value, sent: &Value) {
    for (name, member) in typed.as_object().into_iter().flatten() {
        let Some(list) = member.as_array().filter(|list| list.len() == rows.len()) else {
            continue;
        };
        for (at, (row, element)) in rows.iter_mut().zip(list).enumerate() {
            correct_row(head, row, element, &sent[name][at]);
        }
    }
    if let [row] = rows {
        correct_row(head, row, typed, sent);
    }
}

/// Replaces the stand-ins in the columns that are named after a field.
fn correct_row(head: &[&str], cells: &mut [String], typed: &Value, sent: &Value) {
    for (column, cell) in head.iter().zip(cells) {
        let field = column.to_lowercase();
        if let (Some(stand_in), Some(word)) = (typed[&field].as_str(), sent[&field].as_str())
            && let Some(rest) = cell.strip_prefix(stand_in)
        {
            *cell = format!("{word}{rest}");
        }
    }
}
