//! Python versions, and ranges of versions. Only Python's minor version matters for wheels and bytecode.

use std::fmt;

use pep440_rs::{VersionSpecifier, VersionSpecifiers};

use crate::terminal::error::CliError;

pub(super) use pep440_rs::Version as Release;

/// The constraint key of a container's Python version.
pub(super) const FACT: &str = "interpreter/python3";

/// Above every minor and patch number that Python 3 has had.
const MAX_NUMBER: u32 = 50;

const OPERATORS: [char; 6] = ['<', '>', '=', '!', '~', '^'];

/// The minor number of a Python 3 version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(pub u32);

impl Version {
    /// Parses `3.12` or `3.12.4`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match *text.parse::<Release>().ok()?.release() {
            [3, minor] | [3, minor, _] => minor.try_into().ok().map(Self),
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

    pub(super) fn with_patch(self, patch: u32) -> Release {
        Release::new([3, u64::from(self.0), u64::from(patch)])
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}", self.0)
    }
}

/// A range of PEP 440, such as `>=3.10,<3.14`, or of Poetry, such as `^1.2 || 3.*`. The default allows every version.
#[derive(Debug, Default, Clone)]
pub(super) struct Range {
    text: String,
    alternatives: Vec<VersionSpecifiers>,
}

impl Range {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let alternatives = text.split('|').filter(|part| !part.trim().is_empty());
        Some(Self {
            text: text.to_owned(),
            alternatives: alternatives.map(conjunction).collect::<Option<_>>()?,
        })
    }

    pub(super) fn contains(&self, release: &Release) -> bool {
        self.alternatives.is_empty() || self.alternatives.iter().any(|one| one.contains(release))
    }

    /// The first patch release of `version` that is in the range.
    pub(super) fn first_patch(&self, version: Version) -> Option<Release> {
        let mut releases = (0..MAX_NUMBER).map(|patch| version.with_patch(patch));
        releases.find(|release| self.contains(release))
    }

    /// Whether some patch release of `version` is in the range.
    pub(super) fn allows(&self, version: Version) -> bool {
        self.first_patch(version).is_some()
    }

    /// The oldest allowed version of Python; `None` without a lower bound.
    pub(super) fn oldest(&self) -> Option<Version> {
        let oldest = (0..MAX_NUMBER).map(Version).find(|one| self.allows(*one));
        oldest.filter(|one| one.0 > 0)
    }

    /// The range in the syntax of PEP 440. That has no alternatives, so the last one is taken.
    pub(super) fn specifiers(&self) -> String {
        let last = self.alternatives.last();
        last.map(|one| one.to_string().replace(' ', ""))
            .unwrap_or_default()
    }

    /// The environment marker for the Python versions in this range; `None` if it has all of them.
    pub(super) fn marker(&self) -> Option<String> {
        let clause = |one: &VersionSpecifier| {
            let is_full = one.version().release().len() > 2;
            let variable = if is_full {
                "python_full_version"
            } else {
                "python_version"
            };
            let star = if one.operator().is_star() { ".*" } else { "" };
            format!("{variable} {} '{}{star}'", one.operator(), one.version())
        };
        let all = |one: &VersionSpecifiers| Vec::from_iter(one.iter().map(clause)).join(" and ");
        let parts: Vec<_> = self.alternatives.iter().map(all).collect();
        (!parts.is_empty() && parts.iter().all(|part| !part.is_empty())).then(|| parts.join(" or "))
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Parses clauses that are separated by commas or spaces.
fn conjunction(text: &str) -> Option<VersionSpecifiers> {
    let (mut clauses, mut operator) = (Vec::new(), "");
    for word in text.split([',', ' ', '(', ')']).filter(|word| !word.is_empty()) {
        let version = word.trim_start_matches(OPERATORS);
        if version.len() < word.len() {
            operator = &word[..word.len() - version.len()];
        }
        if !version.is_empty() {
            clauses.extend(translate(std::mem::take(&mut operator), version)?);
        }
    }
    clauses
        .iter()
        .map(|clause| clause.parse::<VersionSpecifier>().ok())
        .collect()
}

/// Translates one clause to PEP 440.
fn translate(operator: &str, version: &str) -> Option<Vec<String>> {
    let plain = version.trim_end_matches(".*");
    Some(match operator {
        _ if version == "*" => Vec::new(),
        "" | "=" | "==" => vec![format!("=={version}")],
        "!=" => vec![format!("!={version}")],
        "^" | "~" => {
            let mut upper = plain.parse::<Release>().ok()?.release().to_vec();
            let last = upper.len() - 1;
            let raised = match operator {
                "^" => upper.iter().position(|number| *number > 0).unwrap_or(last),
                _ => last.min(1),
            };
            upper.truncate(raised + 1);
            upper[raised] = upper[raised].checked_add(1)?;
            vec![format!(">={plain}"), format!("<{}", Release::new(upper))]
        }
        _ => vec![format!("{operator}{plain}")],
    })
}
