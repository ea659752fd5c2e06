//! Environment files: lines of `NAME=VALUE`, in the syntax of Compose's `.env` and `env_file`.
//!
//! These files hold passwords, so an error names a line by its number and never quotes a value.

use std::path::Path;

use super::variables::{Pairs, Variables};
use crate::terminal::{error::CliError, input};

/// How values are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    /// Quotes, escapes and comments are interpreted, and variables are substituted except in single quotes.
    Interpolated,
    /// The same, but `$` is an ordinary character.
    Literal,
    /// A value is the rest of its line, as in `docker run --env-file`.
    Raw,
}

/// Adds the entries of a file to `entries`, replacing those of the same name. A name without `=` gets its value from `variables`.
pub(crate) fn read(
    path: &Path,
    syntax: Syntax,
    variables: &mut Variables,
    entries: &mut Pairs,
) -> Result<(), CliError> {
    let text = input::text(path, "environment variables")?;
    parse(&text, syntax, variables, entries).map_err(|why| {
        CliError::usage(
            format!("{} is not a valid environment file: {why}", input::called(path)),
            "write each variable as NAME=VALUE; put a value in single quotes to keep it as it is",
        )
    })
}

fn parse(text: &str, syntax: Syntax, variables: &mut Variables, entries: &mut Pairs) -> Result<(), String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = (1_usize..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        // Concatenated files may each start with a byte order mark.
        let line = line.trim_start_matches('\u{feff}').trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let at_line = |why: String| format!("line {number}: {why}");
        let (name, written) = split_entry(line).map_err(at_line)?;
        let value = match written {
            None => variables.get(name).map(str::to_owned),
            Some(written) if syntax == Syntax::Raw => Some(written.to_owned()),
            Some(written) => {
                let mut template =
                    template(written, lines.by_ref().map(|(_, line)| line), syntax).map_err(at_line)?;
                if syntax == Syntax::Interpolated {
                    template = variables.expand(&template, entries).map_err(at_line)?;
                }
                Some(template)
            }
        };
        variables.of_files.extend(value.clone());
        entries.extend(value.map(|value| (name.to_owned(), value)));
    }
    Ok(())
}

/// The name on a line, and what follows its `=` or `:`.
fn split_entry(line: &str) -> Result<(&str, Option<&str>), String> {
    let (name, value) = match line.find(['=', ':', '#']) {
        Some(at) if !line[at..].starts_with('#') => (&line[..at], Some(&line[at + 1..])),
        _ => (without_comment(line), None),
    };
    let name = name.trim_end();
    let exported = name
        .strip_prefix("export")
        .filter(|rest| rest.starts_with([' ', '\t']));
    let name = exported.map_or(name, str::trim_start);
    let is_allowed = |character: char| character.is_alphanumeric() || "_.-[]".contains(character);
    if name.is_empty() || !name.chars().all(is_allowed) {
        return Err("expected a name of letters, digits, `_`, `.` and `-`, followed by `=`".into());
    }
    Ok((name, value))
}

/// A `#` starts a comment only after a space or a tab.
fn without_comment(text: &str) -> &str {
    let comment = text
        .match_indices('#')
        .find(|(at, _)| text[..*at].ends_with([' ', '\t']));
    comment.map_or(text, |(at, _)| &text[..at]).trim()
}

/// A value without its quotes, escapes and comment. If it is to be interpolated, each literal `$` is doubled.
fn template<'a>(
    written: &'a str,
    mut more: impl Iterator<Item = &'a str>,
    syntax: Syntax,
) -> Result<String, String> {
    let mut characters = written.trim_start().chars();
    let Some(quote @ ('"' | '\'')) = characters.next() else {
        return Ok(without_comment(written).to_owned());
    };
    let dollar = if syntax == Syntax::Interpolated { "$$" } else { "$" };
    let (mut value, mut escaped) = (String::new(), false);
    loop {
        let character = match characters.next() {
            Some(character) => character,
            None => {
                characters = more.next().ok_or("the quote is not closed")?.chars();
                '\n'
            }
        };
        match (std::mem::take(&mut escaped), quote, character) {
            (false, _, '\\') => escaped = true,
            (false, ..) if character == quote => break,
            (false, '\'', '$') | (true, '"', '$') => value += dollar,
            (true, '\'', '$') => value.extend(["\\", dollar]),
            (true, '"', 'n') => value.push('\n'),
            (true, '"', 'r') => value.push('\r'),
            (true, '"', 't') => value.push('\t'),
            (true, '"', '\\' | '"') | (true, '\'', '\'') | (false, ..) => value.push(character),
            (true, ..) => value.extend(['\\', character]),
        }
    }
    let rest = characters.as_str().trim_start();
    if rest.is_empty() || rest.starts_with('#') {
        Ok(value)
    } else {
        Err("there is text after the closing quote".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(text: &str, syntax: Syntax) -> Result<Pairs, String> {
        let mut variables = Variables::new([("SHELL_VAR".into(), "shell".into())].into());
        let mut entries = Pairs::new();
        parse(text, syntax, &mut variables, &mut entries).map(|()| entries)
    }

    #[test]
    fn values_are_read_as_compose_reads_them() {
        for (line, expected) in [
            ("export V=1", "1"),
            ("  V = two words # comment", "two words"),
            ("V=a#b=c", "a#b=c"),
            ("V=#a", "#a"),
            ("V: yaml", "yaml"),
            ("V=", ""),
            ("V=it's", "it's"),
            ("V=1\nV=2", "2"),
            (r#"V="a\n\"q\" \\ \$A $A \z # b" # c"#, "a\n\"q\" \\ $A 1 \\z # b"),
            (r"V='$A \$A \n it\'s \\'", r"$A \$A \n it's \\"),
            ("V=\"a\n\n# b\"", "a\n\n# b"),
            (r"V=${A}-$NO-$$A-\n", r"1--$A-\n"),
            ("SHELL_VAR=file\nV=$SHELL_VAR", "shell"),
        ] {
            for ending in ["\n", "\r\n", "\r"] {
                let text = format!("\u{feff}# comment\n\nA=1\n{line}\n").replace('\n', ending);
                assert_eq!(
                    entries(&text, Syntax::Interpolated).unwrap()["V"],
                    expected,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn only_interpolated_files_substitute() {
        let text = "A=pa$$w$ord\nB=\"$A\" # c\nSHELL_VAR # inherited\nUNSET\n";
        let values = |syntax| Vec::from_iter(entries(text, syntax).unwrap().into_values());
        assert_eq!(values(Syntax::Interpolated), ["pa$w", "pa$w", "shell"]);
        assert_eq!(values(Syntax::Literal), ["pa$$w$ord", "$A", "shell"]);
        assert_eq!(values(Syntax::Raw), ["pa$$w$ord", "\"$A\" # c", "shell"]);
    }

    #[test]
    fn an_error_names_the_line_and_not_the_value() {
        for line in [
            "V='hunter2\nW=1",
            "V=\"a\"hunter2",
            "my hunter2",
            "=hunter2",
            "V=${hunter2",
        ] {
            let error = entries(&format!("A='1\n2'\n{line}"), Syntax::Interpolated).unwrap_err();
            assert!(
                error.starts_with("line 3: ") && !error.contains("hunter2"),
                "{error}"
            );
        }
        let doubling = format!("A=x\n{}", "A=$A$A\n".repeat(64));
        assert!(
            entries(&doubling, Syntax::Interpolated)
                .unwrap_err()
                .contains("32 MiB")
        );
    }
}
