//! Fields and enum values that the reader of a JSON document does not know.
//!
//! Such a reader works on a reduced document: unknown fields are removed, and each unknown enum value is replaced by
//! a [`stand_in`]. When it writes an edited copy back, [`restore`] adds what was removed. The client does both with
//! the responses of a newer manager.

use serde_json::Value;

/// The value that claims the least, for enums where that is not the first one.
const NEUTRAL: &[(&str, &str)] = &[
    ("ContainerState", "registered"),
    ("EventType", "updated"),
    ("ObjectKind", "cluster"),
    ("OutputSource", "note"),
    ("Role", "viewer"),
];

/// The value among `known` that replaces an unknown value of the enum `kind`; `None` only if `known` is empty.
pub fn stand_in(kind: &str, known: &[&'static str]) -> Option<&'static str> {
    let neutral = NEUTRAL
        .iter()
        .find(|(of, neutral)| *of == kind && known.contains(neutral));
    neutral.map(|(_, neutral)| *neutral).or(known.first().copied())
}

/// How to interpret a stand-in in an edited document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StandIns {
    /// The document was derived from the reduced one, so a stand-in means "unchanged".
    Restore,
    /// The document was written independently, so every value in it is meant as it is.
    Literal,
}

/// Adds to `edited` what `full` has and `reduced` lacks: a three-way merge in which the edits win.
///
/// An unknown field is dropped only together with the object that holds it.
pub fn restore(reduced: &Value, full: &Value, edited: &mut Value, stand_ins: StandIns) {
    match (reduced, full, edited) {
        _ if reduced == full => {}
        (Value::Object(reduced), Value::Object(full), Value::Object(edited)) => {
            for (field, value) in full {
                match (reduced.get(field), edited.get_mut(field)) {
                    (Some(reduced), Some(edited)) => restore(reduced, value, edited, stand_ins),
                    (None, None) => drop(edited.insert(field.clone(), value.clone())),
                    _ => {}
                }
            }
        }
        (Value::Array(reduced), Value::Array(full), Value::Array(edited)) => {
            for (from, to) in pair_up(reduced, edited) {
                if let Some(full) = full.get(from) {
                    restore(&reduced[from], full, &mut edited[to], stand_ins);
                }
            }
        }
        (_, _, edited) => {
            if stand_ins == StandIns::Restore && edited == reduced {
                full.clone_into(edited);
            }
        }
    }
}

/// Finds the elements of `before` in `after`: unchanged ones first, then by `name`, then nameless ones by position.
fn pair_up(before: &[Value], after: &[Value]) -> Vec<(usize, usize)> {
    let name = |from: usize, to: usize| (before[from].get("name"), after[to].get("name"));
    let rules: [&dyn Fn(usize, usize) -> bool; 3] = [
        &|from, to| before[from] == after[to],
        &|from, to| matches!(name(from, to), (Some(one), Some(other)) if one == other),
        &|from, to| from == to && name(from, to) == (None, None),
    ];
    let mut pairs: Vec<(usize, usize)> = Vec::new();
    let (mut found, mut taken) = (vec![false; before.len()], vec![false; after.len()]);
    for rule in rules {
        for (from, found) in found.iter_mut().enumerate().filter(|(_, found)| !**found) {
            if let Some(to) = (0..after.len()).find(|to| !taken[*to] && rule(from, *to)) {
                (*found, taken[to]) = (true, true);
                pairs.push((from, to));
            }
        }
    }
    pairs
}
