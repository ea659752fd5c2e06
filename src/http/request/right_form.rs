//! Explains a JSON value of the wrong type: it names the field, and shows the form that the field takes.

use serde_json::Value;
use serde_path_to_error::Segment;

use super::body::SMALL_BYTES;
use crate::problem::abridge;

/// The characters that are kept at each end of a field's path.
const PATH_ENDS: usize = 60;

/// Adds the field and its form to the parser's `message`, if that is about a value's type.
pub(super) fn explain(json: &[u8], error: &serde_json::Error, message: String) -> String {
    let Some((found, expected)) = message
        .strip_prefix("invalid type: ")
        .or_else(|| message.strip_prefix("invalid value: "))
        .and_then(|rest| rest.rsplit_once(", expected "))
    else {
        return message;
    };
    let advice = form(found, expected).map_or_else(String::new, |form| format!("; write {form}"));
    match field_at(json, error.line(), error.column()) {
        Some(field) => format!("`{}`: {message}{advice}", abridge(&field, PATH_ENDS)),
        None => format!("{message}{advice}"),
    }
}

/// How to write a value, given serde's descriptions of what it found and what it expected.
fn form(found: &str, expected: &str) -> Option<&'static str> {
    let expects = |kinds: &[&str]| kinds.iter().any(|kind| expected.starts_with(kind));
    let is_quoted = found.starts_with("string");
    if expects(&["a sequence"]) {
        Some(r#"a list in square brackets, even for one entry, as in ["a", "b"] or [8080]"#)
    } else if expects(&["a map"]) {
        Some(r#"an object, as in {"KEY": "value"}"#)
    } else if expects(&["struct "]) {
        Some(r#"an object, as in {"field": "value"}; the page /docs lists its fields"#)
    } else if expects(&["a boolean"]) {
        Some("true or false, without quotes")
    } else if is_quoted
        && expects(&[
            "u8",
            "u16",
            "u32",
            "u64",
            "usize",
            "i32",
            "i64",
            "f64",
            "a nonzero",
        ])
    {
        Some("a number without quotes or a unit, as in 3")
    } else if !is_quoted && expects(&["a string"]) {
        Some(r#"one string in quotes, as in "8080""#)
    } else {
        None
    }
}

/// The path of the value that the parser rejected at this position, such as `env.PORT`.
///
/// The text before that value is parsed again, and ends inside the field. Tracking the path during the first parse would slow down
/// every valid request.
fn field_at(json: &[u8], line: usize, column: usize) -> Option<String> {
    let earlier_lines = json
        .split_inclusive(|byte| *byte == b'\n')
        .take(line.checked_sub(1)?);
    let read = json.get(..earlier_lines.map(<[u8]>::len).sum::<usize>() + column)?;
    // The values before it are held in memory.
    if read.len() > SMALL_BYTES {
        return None;
    }
    // The parser stops before a list or an object, but after any other value.
    let before = match read.split_last()? {
        (b'"', open_string) => open_string,
        (b']' | b'}', _) => return None,
        _ => {
            let is_literal = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
            &read[..=read.iter().rposition(|byte| !is_literal(byte))?]
        }
    };
    let parser = &mut serde_json::Deserializer::from_slice(before);
    let error = serde_path_to_error::deserialize::<_, Value>(parser).err()?;
    let last = error.path().iter().next_back()?;
    (!matches!(last, Segment::Unknown)).then(|| error.path().to_string())
}
