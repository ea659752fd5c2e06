//! Python versions and `requires-python` ranges. Only the minor version matters for wheels and bytecode.

use std::fmt;

use crate::cli::CliError;

/// The constraint key of a container's Python version.
pub(super) const FACT: &str = "interpreter/python3";

/// Above every minor and patch number that Python 3 has had.
const MAX_NUMBER: u32 = 50;

/// The minor number of a Python 3 version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(pub u32);

impl Version {
    /// Parses `3.12` or `3.12.4`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match numbers(text)?[..] {
            [3, minor] | [3, minor, _] => Some(Self(minor)),
            _ => None,
        }
    }

    pub(super) fn of_setting(text: &str) -> Result<Self, CliError> {
        Self::parse(text).ok_or_else(|| {
            CliError::usage(
                format!("the `python` setting {text:?} is not a version of Python 3"),
                "give the major and the minor number, such as `python = \"3.12\"`",
            )
        })
    }

    /// The terms that select every patch release of this version.
    pub(super) fn constraints(self) -> Vec<String> {
        vec![format!("{FACT}>={self}"), format!("{FACT}<={self}")]
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}", self.0)
    }
}

/// The value of `requires-python`, such as `>=3.10,<3.14`. An empty one allows every version.
#[derive(Debug, Default)]
pub(super) struct Range(pub String);

impl Range {
    /// Whether some patch release of `version` is in the range.
    pub(super) fn allows(&self, version: Version) -> bool {
        let holds = |patch| {
            let mut clauses = self.0.split(',');
            clauses.all(|clause| satisfies([3, version.0, patch], clause.trim()).unwrap_or(true))
        };
        (0..MAX_NUMBER).any(holds)
    }

    /// The oldest allowed version; `None` without a lower bound.
    pub(super) fn oldest(&self) -> Option<Version> {
        let oldest = (0..MAX_NUMBER).map(Version).find(|one| self.allows(*one));
        oldest.filter(|one| one.0 > 0)
    }
}

/// Evaluates one clause of PEP 440. `None` if it is not about plain release numbers.
fn satisfies(found: [u32; 3], clause: &str) -> Option<bool> {
    let (operator, text) = clause.split_at(clause.find(|c: char| c.is_ascii_digit())?);
    let given = numbers(text.trim_end_matches(".*"))?;
    let padded = [0, 1, 2].map(|at| given.get(at).copied().unwrap_or(0));
    let equal = found == padded || text.ends_with(".*") && found.starts_with(&given);
    Some(match operator.trim() {
        "==" | "===" => equal,
        "!=" => !equal,
        ">=" => found >= padded,
        "<=" => found <= padded,
        ">" => found > padded,
        "<" => found < padded,
        "~=" => found >= padded && found.starts_with(given.split_last()?.1),
        _ => return None,
    })
}

fn numbers(text: &str) -> Option<Vec<u32>> {
    text.split('.').map(|part| part.parse().ok()).collect()
}
