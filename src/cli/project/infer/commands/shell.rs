//! Turns a command line of a `Procfile` or of `package.json` into an agent's command.
//!
//! A line that needs a shell runs with `sh -c`. This is no parser of the shell's language: it only finds the first word of each
//! command, and leaves the rest as it is.

use super::{Command, LAUNCHER};

/// These run a command in the project's environment, which an agent has already.
const RUNNERS: [&str; 4] = ["poetry run ", "pipenv run ", "uv run ", "pdm run "];

/// The words that cannot follow `exec`.
const BUILTINS: &str = ". : [ cd done esac eval exec exit export fi set source trap wait }";

/// Splits a line after each unquoted `;`, `&`, `|` and line break.
fn segments(line: &str) -> Vec<&str> {
    let (mut found, mut start, mut quote, mut previous) = (Vec::new(), 0, None, ' ');
    let mut characters = line.char_indices();
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (None | Some('"'), '\\') => _ = characters.next(),
            (None, '\'' | '"') => quote = Some(character),
            (None, ';' | '&' | '|' | '\n') if !matches!(previous, '>' | '<') => {
                found.push(&line[start..=at]);
                start = at + 1;
            }
            _ if quote == Some(character) => quote = None,
            _ => {}
        }
        previous = character;
    }
    found.push(&line[start..]);
    found
}

/// Splits a command into its leading spaces and `NAME=VALUE` words, and the rest.
fn after_assignments(segment: &str) -> (&str, &str) {
    let mut rest = segment.trim_start();
    while let Some((word, after)) = rest.split_once(' ')
        && word.contains('=')
        && !word.contains(['\'', '"', '\\'])
    {
        rest = after.trim_start();
    }
    segment.split_at(segment.len() - rest.len())
}

/// `launch` gets each command, and may return the launcher's arguments that replace it.
pub(super) fn command(line: &str, launch: impl Fn(&str) -> Option<String>) -> Command {
    let line = line.trim();
    let (parts, mut interpreter, mut text) = (segments(line), None, String::new());
    let needs_shell = parts.len() > 1
        || line.contains(['$', '`', '<', '>', '*', '?', '~', '(', '#', '\n'])
        || line.split(' ').next().is_some_and(|first| first.contains('='));
    let launcher = match parts.iter().any(|part| part.trim_start().starts_with("cd ")) {
        true => format!("\"$QUORATE_CODE_DIR/{}\"", LAUNCHER.0),
        false => LAUNCHER.0.to_owned(),
    };
    for (at, part) in parts.iter().enumerate() {
        let (before, rest) = after_assignments(part);
        let (exec, rest) = rest
            .strip_prefix("exec ")
            .map_or(("", rest), |rest| ("exec ", rest));
        let inner = RUNNERS.iter().find_map(|runner| rest.strip_prefix(runner));
        let rest = inner.filter(|inner| !inner.starts_with('-')).unwrap_or(rest);
        // Heroku runs the line with bash. Other shells have no `source`, and `.` does not search the working directory.
        let sourced =
            rest.strip_prefix("source ")
                .map(|file| match file.starts_with(['/', '$', '~', '"', '\'']) {
                    true => format!(". {file}"),
                    false => format!(". ./{file}"),
                });
        let rest = sourced.as_deref().unwrap_or(rest);
        // Many systems have no `python`.
        let rest = rest
            .strip_prefix("python ")
            .map_or_else(|| rest.to_owned(), |args| format!("python3 {args}"));
        let rest = launch(&rest).map_or(rest, |args| format!("python3 {launcher} {args}"));
        let program = rest.split(' ').next().unwrap_or_default();
        interpreter = interpreter.or(match program {
            "python3" => Some("python3"),
            "node" | "npm" | "npx" | "yarn" => Some("node"),
            _ => None,
        });
        // The last program replaces the shell, so that the runner waits for that program when it stops the agent.
        let replaces_shell = needs_shell
            && at + 1 == parts.len()
            && !program.is_empty()
            && !program.contains(['=', '(', ')', '`'])
            && !BUILTINS.split(' ').any(|builtin| builtin == program);
        text.extend([before, if replaces_shell { "exec " } else { exec }, &rest]);
    }
    let words = shlex::split(text.trim_start_matches("exec ")).filter(|_| !needs_shell);
    Command {
        words: words.unwrap_or_else(|| vec!["sh".into(), "-c".into(), text]),
        interpreter,
        ..Command::default()
    }
}

/// Makes a script of several lines exit at the first line that fails.
pub(crate) fn strict(script: &str) -> String {
    let script = script.trim();
    if !script.contains('\n') {
        return script.to_owned();
    }
    // `set -e` ignores a failure before `&&`. Such a line gets `|| exit`, unless it is a condition, or may be a part of a text.
    let is_plain = !script.contains("<<")
        && script
            .lines()
            .all(|line| shlex::split(line.trim_end_matches('\\')).is_some());
    let (mut strict, mut command) = ("set -e".to_owned(), String::new());
    for line in script.lines() {
        strict.extend(["\n", line]);
        command.extend([" ", line]);
        if line.trim_end().ends_with(['\\', '&', '|']) {
            continue;
        }
        let words = Vec::from_iter(command.split_whitespace());
        let is_among = |word: Option<&&str>, known: &str| {
            known.split(' ').any(|one| word.is_some_and(|word| *word == one))
        };
        let is_chain = command.contains("&&")
            && !is_among(words.first(), "if elif while until test [ [[ !")
            && !is_among(words.last(), "then do else")
            && !line.trim_end().ends_with([';', '{', '(']);
        if is_plain && is_chain {
            strict.push_str(" || exit");
        }
        command.clear();
    }
    strict
}

/// The port that a server's command line names in place of `$PORT`.
pub(super) fn fixed_port(line: &str) -> Option<u16> {
    let words: Vec<_> = line.split([' ', '=']).collect();
    let named = words.windows(2).find_map(|pair| match pair[0] {
        "--port" | "--server.port" => pair[1].parse().ok(),
        "--bind" | "-b" | "--listen" | "runserver" => pair[1].rsplit(':').next()?.parse().ok(),
        _ => None,
    });
    named.filter(|port| *port > 0 && !line.contains("PORT"))
}
