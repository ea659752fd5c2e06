//! Reads and replaces single members of a JSON document, and leaves all other bytes as they are.
//!
//! A relay must not parse and serialize a whole message: that would round its numbers, and take many times its size in memory.

use std::{borrow::Cow, fmt};

use serde::{
    Deserializer as _,
    de::{MapAccess, Visitor},
};
use serde_json::{Deserializer, value::RawValue};

/// Finds the last member with this name, which is the one that most parsers use.
struct Member<'n>(&'n str);

impl<'a> Visitor<'a> for Member<'_> {
    type Value = Option<&'a RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((name, value)) = members.next_entry::<Cow<'_, str>, &RawValue>()? {
            if name == self.0 {
                found = Some(value);
            }
        }
        Ok(found)
    }
}

/// Returns the JSON text of the value at `path`. It is a slice of `json`.
pub fn find<'a>(json: &'a str, path: &[&str]) -> Option<&'a str> {
    path.iter().try_fold(json, |object, name| {
        let mut parser = Deserializer::from_str(object);
        let found = parser.deserialize_map(Member(name)).ok()??;
        parser.end().ok().map(|()| found.get())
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
