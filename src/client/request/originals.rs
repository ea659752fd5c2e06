//! The JSON of answers that held more than their types do, so that the command line can print it.
//!
//! The command line filters, sorts and prints typed values. An answer with unknown fields or values is kept here under
//! the JSON of its typed value, and so is each object in a list, so that the output can look the original up. Nothing
//! is kept unless [`keep`] was called, and nothing while the managers are no newer than this program.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
};

use serde_json::{Value, value::RawValue};

/// The members of an answer whose elements are printed one by one.
const LISTS: [&str; 2] = ["items", "messages"];

/// The size at which a generation of originals is full. Two generations are kept, which bounds a long watch.
const GENERATION_BYTES: usize = 64 << 20;

static KEPT: OnceLock<Mutex<Kept>> = OnceLock::new();

/// An answer with fields or values that this program does not know.
#[derive(Debug)]
pub(crate) struct Original {
    /// The JSON without the fields and values that this client does not know.
    pub reduced: Value,
    /// The JSON as the manager sent it.
    pub sent: Value,
}

#[derive(Default)]
struct Kept {
    newer: HashMap<u64, String>,
    older: HashMap<u64, String>,
    /// The size of `newer`.
    bytes: usize,
}

impl Kept {
    fn set(&mut self, reduced: &Value, sent: &Value) {
        let key = key(reduced);
        self.older.remove(&key);
        self.bytes -= self.newer.remove(&key).map_or(0, |text| text.len());
        if reduced == sent {
            return;
        }
        if self.bytes > GENERATION_BYTES {
            (self.older, self.bytes) = (std::mem::take(&mut self.newer), 0);
        }
        let text = sent.to_string();
        self.bytes += text.len();
        self.newer.insert(key, text);
    }

    fn set_with_elements(&mut self, reduced: &Value, sent: &Value) {
        self.set(reduced, sent);
        for list in LISTS {
            if let (Some(reduced), Some(sent)) = (reduced[list].as_array(), sent[list].as_array()) {
                for (reduced, sent) in reduced.iter().zip(sent) {
                    self.set(reduced, sent);
                }
            }
        }
    }

    fn get(&self, reduced: &Value) -> Option<Value> {
        let key = key(reduced);
        serde_json::from_str(self.newer.get(&key).or_else(|| self.older.get(&key))?).ok()
    }
}

fn key(reduced: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    reduced.to_string().hash(&mut hasher);
    hasher.finish()
}

fn kept() -> Option<MutexGuard<'static, Kept>> {
    Some(KEPT.get()?.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Makes this process keep originals from now on.
pub fn keep() {
    KEPT.get_or_init(Mutex::default);
}

/// Whether there are any.
pub fn any() -> bool {
    kept().is_some_and(|kept| !kept.newer.is_empty() || !kept.older.is_empty())
}

pub(super) fn remember(original: &Original) {
    if let Some(mut kept) = kept() {
        kept.set_with_elements(&original.reduced, &original.sent);
    }
}

/// Notes an answer that was understood in full: an earlier original of the same value is out of date.
pub(super) fn forget(answer: &RawValue) {
    if any()
        && let (Ok(answer), Some(mut kept)) = (serde_json::from_str::<Value>(answer.get()), kept())
    {
        kept.set_with_elements(&answer, &answer);
    }
}

/// Returns the original JSON of a typed response, list or list item, if the manager sent more than the type holds.
pub fn of(typed: &Value) -> Option<Value> {
    if !any() {
        return None;
    }
    let kept = kept()?;
    kept.get(typed).or_else(|| {
        let mut list = typed.clone();
        for item in list.get_mut("items")?.as_array_mut()? {
            if let Some(sent) = kept.get(item) {
                *item = sent;
            }
        }
        Some(list).filter(|list| list != typed)
    })
}
