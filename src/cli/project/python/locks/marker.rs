//! Evaluates environment markers (PEP 508) for a target, so that a lock file can be reduced to a list of packages.

use std::{collections::BTreeSet, iter::Peekable, vec::IntoIter};

use pep440_rs::VersionSpecifier;

use super::super::{requirements::normalized, version::Release};
use crate::terminal::error::CliError;

/// The deepest nesting of parentheses.
const MAX_DEPTH: usize = 32;

/// CPython on Linux.
pub(in super::super) struct Environment<'a> {
    pub python: Release,
    pub arch: &'a str,
}

struct Parser<'a> {
    environment: &'a Environment<'a>,
    extras: &'a BTreeSet<String>,
    tokens: Peekable<IntoIter<&'a str>>,
}

impl Environment<'_> {
    /// Whether `marker` is true for a package that is installed with `extras`. An empty marker is true.
    pub(super) fn satisfies(&self, marker: &str, extras: &BTreeSet<String>) -> Result<bool, CliError> {
        if marker.trim().is_empty() {
            return Ok(true);
        }
        let value = tokens(marker).and_then(|tokens| {
            let mut parser = Parser {
                environment: self,
                extras,
                tokens: tokens.into_iter().peekable(),
            };
            parser.any(0).filter(|_| parser.tokens.next().is_none())
        });
        value.ok_or_else(|| {
            CliError::usage(
                format!("the environment marker {marker:?} is not valid"),
                "correct it, and lock the project again",
            )
        })
    }

    /// The value of a variable, or of a quoted string.
    fn value(&self, token: &str) -> Option<String> {
        let text = match token {
            "python_version" => return Some(Release::new(self.python.release().iter().take(2)).to_string()),
            "python_full_version" | "implementation_version" => return Some(self.python.to_string()),
            "os_name" => "posix",
            "sys_platform" => "linux",
            "platform_system" => "Linux",
            "platform_machine" => self.arch,
            "platform_python_implementation" => "CPython",
            "implementation_name" => "cpython",
            "platform_release" | "platform_version" | "extra" => "",
            _ => token.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?,
        };
        Some(text.to_owned())
    }
}

impl Parser<'_> {
    fn any(&mut self, depth: usize) -> Option<bool> {
        let mut value = self.all(depth)?;
        while self.tokens.next_if_eq(&"or").is_some() {
            value |= self.all(depth)?;
        }
        Some(value)
    }

    fn all(&mut self, depth: usize) -> Option<bool> {
        let mut value = self.term(depth)?;
        while self.tokens.next_if_eq(&"and").is_some() {
            value &= self.term(depth)?;
        }
        Some(value)
    }

    fn term(&mut self, depth: usize) -> Option<bool> {
        let first = self.tokens.next()?;
        if first == "(" && depth < MAX_DEPTH {
            return self.any(depth + 1).filter(|_| self.tokens.next() == Some(")"));
        }
        let operator = self.tokens.next()?;
        if operator == "not" {
            self.tokens.next_if_eq(&"in")?;
        }
        let second = self.tokens.next()?;
        let (left, right) = (self.environment.value(first)?, self.environment.value(second)?);
        if first == "extra" || second == "extra" {
            return Some(self.extras.contains(&normalized(&(left + &right))) == (operator == "=="));
        }
        let specifier = format!("{operator}{right}").parse::<VersionSpecifier>();
        if let (Ok(release), Ok(specifier)) = (left.parse::<Release>(), specifier) {
            return Some(specifier.contains(&release));
        }
        Some(match operator {
            "in" => right.contains(&left),
            "not" => !right.contains(&left),
            "==" | "===" => left == right,
            "!=" => left != right,
            "<" => left < right,
            "<=" => left <= right,
            ">" => left > right,
            ">=" => left >= right,
            _ => return None,
        })
    }
}

fn tokens(marker: &str) -> Option<Vec<&str>> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (mut rest, mut tokens) = (marker.trim(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '(' | ')' => 1,
            '"' | '\'' => rest[1..].find(first)? + 2,
            '<' | '>' | '=' | '!' | '~' => rest.find(|c: char| !"<>=!~".contains(c))?,
            _ if is_word(first) => rest.find(|c: char| !is_word(c)).unwrap_or(rest.len()),
            _ => return None,
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    Some(tokens)
}
