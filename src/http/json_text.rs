//! Reads and replaces single members of a JSON document, and leaves all other bytes as they are.
//!
//! A relay must not parse and serialize a whole message: that would round its numbers, and take many times its size in memory.

use std::{borrow::Cow, fmt};

use serde::{
    Deserializer as _,
    de::{MapAccess, Visitor},
};
use serde_json::{Deserializer, value::RawValue};

/// Passes each member of an object to a function.
struct Members<F>(F);

impl<'a, F: FnMut(&str, &'a str)> Visitor<'a> for Members<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some((name, value)) = members.next_entry::<Cow<'_, str>, &'a RawValue>()? {
            (self.0)(&name, value.get());
        }
        Ok(())
    }
}

/// Calls `visit` with the name and the JSON text of each member, also of repeated ones. Returns `None` unless `object` is valid.
pub fn members<'a>(object: &'a str, visit: impl FnMut(&str, &'a str)) -> Option<()> {
    let mut parser = Deserializer::from_str(object);
    parser.deserialize_map(Members(visit)).ok()?;
    parser.end().ok()
}

/// Returns the JSON text of the value at `path`, as a slice of `json`. Of repeated members it takes the last, as most parsers do.
pub fn find<'a>(json: &'a str, path: &[&str]) -> Option<&'a str> {
    path.iter().try_fold(json, |object, wanted| {
        let mut found = None;
        members(object, |name, value| {
            if name == *wanted {
                found = Some(value);
            }
        })?;
        found
    })
}

/// Returns the string at `path`, unescaped.
pub fn string(json: &str, path: &[&str]) -> Option<String> {
    serde_json::from_str(find(json, path)?).ok()
}

/// Returns `json` with the JSON text `value` in place of the value at `path`, if there is one.
pub fn replace(json: &str, path: &[&str], value: &str) -> Option<String> {
    let old = find(json, path)?;
    let start = old.as_ptr().addr() - json.as_ptr().addr();
    Some([&json[..start], value, &json[start + old.len()..]].concat())
}

/// Puts a valid document on one line. Its line breaks can only be white space, because strings escape theirs.
pub fn on_one_line(json: &str) -> String {
    json.trim().replace(['\n', '\r'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_changes_no_other_byte() {
        let json =
            r#"{ "n": 1e400, "a": {"id": "x", "big": 123456789012345678901234567890, "\u0069d": "y"} }"#;
        assert_eq!(string(json, &["a", "id"]).unwrap(), "y");
        assert_eq!(
            replace(json, &["a", "id"], "7").unwrap(),
            json.replace(r#""y""#, "7")
        );
    }

    #[test]
    fn only_members_of_a_whole_valid_object_are_found() {
        for json in [
            r#"{"b": {"a": 1}}"#,
            r#"[{"a": 1}]"#,
            r#"{"a": 1"#,
            r#"{"a": 1} x"#,
            "",
        ] {
            assert_eq!(find(json, &["a"]), None, "{json}");
        }
    }
}
