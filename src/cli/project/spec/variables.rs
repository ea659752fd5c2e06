//! Variable substitution in the syntax of the Compose specification: `$NAME`, `${NAME}`, `${NAME:-default}` and their relatives.
//!
//! It works on the strings of a parsed document, never on its source or its keys, and a substituted value is not scanned again.
//! So a value cannot add fields or change their types.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, mem,
};

use serde_json::Value;

/// The most levels of `${A:-${B:-…}}`.
const MAX_NESTING: usize = 32;

/// The most bytes that variables may add in total. Each line of an environment file can double a value.
const MAX_SUBSTITUTED_BYTES: usize = 32 << 20;

const MALFORMED: &str =
    "`${` must start a variable such as ${NAME} or ${NAME:-default}; write `$$` for a literal `$`";

/// Names with their values.
pub(crate) type Pairs = BTreeMap<String, String>;

/// The variables that files may refer to.
pub(crate) struct Variables {
    values: Pairs,
    /// Those that were used without a value or a default, and were replaced by an empty string.
    unset: BTreeSet<String>,
    substituted_bytes: usize,
    /// The values that were read from environment files, which may be passwords.
    pub of_files: BTreeSet<String>,
}

impl Variables {
    pub fn new(values: Pairs) -> Self {
        Self {
            values,
            unset: BTreeSet::new(),
            substituted_bytes: 0,
            of_files: BTreeSet::new(),
        }
    }

    /// The environment of this process. A variable that is not UTF-8 counts as unset.
    pub fn of_process() -> Self {
        let all =
            env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self::new(all.collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.values.insert(name.to_owned(), value.to_owned());
    }

    /// Adds the variables that are not set yet.
    pub fn add_defaults(&mut self, mut defaults: Pairs) {
        defaults.append(&mut self.values);
        self.values = defaults;
    }

    /// Fails if a variable was missing since the last call.
    pub fn require_set(&mut self) -> Result<(), String> {
        let unset = Vec::from_iter(mem::take(&mut self.unset));
        let Some(first) = unset.first() else {
            return Ok(());
        };
        Err(format!(
            "no value for ${}; set it, give a default as in ${{{first}:-value}}, or write `$$` for a literal `$`",
            unset.join(", $")
        ))
    }

    /// Substitutes in every string of a document. `path` is the place of `value`, for errors.
    pub fn substitute(&mut self, path: &str, value: &mut Value) -> Result<(), String> {
        match value {
            Value::String(text) => {
                *text = self
                    .expand(text, &Pairs::new())
                    .map_err(|why| format!("`{path}`: {why}"))?;
            }
            Value::Array(entries) => {
                for entry in entries {
                    self.substitute(path, entry)?;
                }
            }
            Value::Object(fields) => {
                for (key, field) in fields {
                    self.substitute(format!("{path}.{key}").trim_start_matches('.'), field)?;
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
        Ok(())
    }

    /// Substitutes in one string. `fallback` has values for variables that are not set.
    pub fn expand(&mut self, text: &str, fallback: &Pairs) -> Result<String, String> {
        self.expand_at(text, fallback, 0)
    }

    fn expand_at(&mut self, mut text: &str, fallback: &Pairs, depth: usize) -> Result<String, String> {
        if depth > MAX_NESTING {
            return Err(format!(
                "variables are nested more than {MAX_NESTING} levels deep"
            ));
        }
        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once('$') {
            expanded.push_str(before);
            let (expression, rest) = match after.strip_prefix('{') {
                Some(inner) => split_at_closing_brace(inner).ok_or(MALFORMED)?,
                None => split_name(after),
            };
            if rest.len() == after.len() {
                // `$$`, or a `$` that no name follows.
                expanded.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
            } else {
                expanded += &self.evaluate(expression, fallback, depth)?;
                text = rest;
            }
        }
        Ok(expanded + text)
    }

    /// The value of `NAME`, or of `NAME` followed by an operator and its operand.
    fn evaluate(&mut self, expression: &str, fallback: &Pairs, depth: usize) -> Result<String, String> {
        let (name, modifier) = split_name(expression);
        if name.is_empty() {
            return Err(MALFORMED.into());
        }
        let value = self.values.get(name).or_else(|| fallback.get(name)).cloned();
        self.substituted_bytes += value.as_ref().map_or(0, String::len);
        if self.substituted_bytes > MAX_SUBSTITUTED_BYTES {
            return Err(format!(
                "variables expand to more than {} MiB",
                MAX_SUBSTITUTED_BYTES >> 20
            ));
        }
        if modifier.is_empty() {
            self.unset.extend(value.is_none().then(|| name.to_owned()));
            return Ok(value.unwrap_or_default());
        }
        // With a colon, an empty variable counts as unset.
        let (modifier, value) = match modifier.strip_prefix(':') {
            Some(rest) => (rest, value.filter(|value| !value.is_empty())),
            None => (modifier, value),
        };
        let (operator, operand) = modifier.split_at_checked(1).ok_or(MALFORMED)?;
        match (operator, value) {
            ("-" | "?", Some(value)) => Ok(value),
            ("-", None) | ("+", Some(_)) => self.expand_at(operand, fallback, depth + 1),
            ("+", None) => Ok(String::new()),
            ("?", None) => {
                let message = self.expand_at(operand, fallback, depth + 1)?;
                let colon = if message.is_empty() { "" } else { ": " };
                Err(format!(
                    "the required variable {name} has no value{colon}{message}"
                ))
            }
            _ => Err(MALFORMED.into()),
        }
    }
}

/// The name that a text starts with, which may be empty, and the rest.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// The text before and after the brace that closes an open one.
fn split_at_closing_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 1_usize;
    for (at, brace) in text.match_indices(['{', '}']) {
        open = if brace == "{" { open + 1 } else { open - 1 };
        if open == 0 {
            return Some((&text[..at], &text[at + 1..]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Result<String, String> {
        let values = [("A", "a"), ("EMPTY", ""), ("RAW", "${A}")];
        let mut variables = Variables::new(values.map(|(name, value)| (name.into(), value.into())).into());
        let expanded = variables.expand(text, &Pairs::new())?;
        variables.require_set().map(|()| expanded)
    }

    #[test]
    fn every_form_of_the_specification_is_substituted() {
        for (text, expected) in [
            ("$A/${A}é$A", "a/aéa"),
            ("$$A $$$A $1 $ é$é $", "$A $a $1 $ é$é $"),
            ("${NO:-d} ${EMPTY:-d} ${A:-d}", "d d a"),
            ("${NO-d} ${EMPTY-d}.", "d ."),
            ("${NO:+r}${EMPTY:+r}.${A:+r}", ".r"),
            ("${NO+r}.${EMPTY+r}", ".r"),
            ("${A:?e}${EMPTY?e}", "a"),
            ("${NO:-${NO:-$A}} ${A:-${NO:?unused}}", "a a"),
            ("${NO:-{x}y} ${NO:-x}y}", "{x}y xy}"),
            ("$RAW", "${A}"),
        ] {
            assert_eq!(expand(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn malformed_and_missing_variables_are_errors() {
        let deep = format!("{}{}", "${NO:-".repeat(1000), "}".repeat(1000));
        for (text, expected) in [
            ("${A", "write `$$`"),
            ("${}", "write `$$`"),
            ("${A:}", "write `$$`"),
            ("${Aé}", "write `$$`"),
            ("${A/x/y}", "write `$$`"),
            ("${EMPTY:?set $A}", "EMPTY has no value: set a"),
            ("$NO ${NOR}", "no value for $NO, $NOR"),
            (&deep, "nested"),
        ] {
            assert!(expand(text).unwrap_err().contains(expected), "{text}");
        }
    }
}
