//! Parses the spec in a request. For the forms that Docker, Compose and Kubernetes have, the error shows Quorate's form.

use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

use crate::{
    http::{Code, Problem, body},
    model::{AgentSpec, Constraints},
};

/// A longer command is not repeated in an error.
const MAX_SHOWN_BYTES: usize = 300;

/// A spec without `image` requires `command`. Its absence is `invalid_field`, as for any required field.
#[derive(Deserialize)]
struct HasCommand {
    #[serde(rename = "command")]
    _command: IgnoredAny,
}

/// The fields that explain an error. The others are skipped without being stored.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    command: Value,
    args: Value,
    constraints: Value,
    expose: Value,
}

impl Written {
    fn in_body(body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_default()
    }
}

pub(super) fn parse(body: &[u8]) -> Result<AgentSpec, Problem> {
    let spec = body::parse::<AgentSpec>(body).map_err(|problem| explain(problem, body))?;
    if spec.command.is_empty() && spec.image.is_none() {
        body::parse::<HasCommand>(body)?;
    }
    // With `args`, even empty ones, the author has shown that `command` is one program.
    if is_command_line(&spec.command) && Written::in_body(body).args.is_null() {
        let detail = format!(
            "`command` is one program, and is not split at spaces; write {}; if the program's name has spaces, add \"args\": []",
            command_form(&split(&spec.command))
        );
        return Err(Problem::new(Code::InvalidSpec, detail));
    }
    spec.check()?;
    Ok(spec)
}

fn explain(problem: Problem, body: &[u8]) -> Problem {
    if !problem.is(Code::InvalidField) {
        return problem;
    }
    let written = Written::in_body(body);
    let detail = if let Value::Array(words) = &written.command {
        format!(
            "`command` is one program, not a list; write {}",
            command_form(words)
        )
    } else if written.constraints.is_object() || written.constraints.is_array() {
        r#"`constraints` is one selector; write "constraints": "zone=a,gpu""#.to_owned()
    } else if written.expose.is_string() || written.expose.is_boolean() {
        r#"`expose` is an object; write "expose": {"protocol": "http"}"#.to_owned()
    } else if let Value::String(selector) = &written.constraints
        && selector.parse::<Constraints>().is_err()
    {
        // This is a fault of the spec, although it is found during decoding.
        return problem.with_code(Code::InvalidSpec);
    } else {
        return problem;
    };
    problem.detail(detail)
}

/// Whether a command has arguments in it. A text that may be a path with spaces, such as `/opt/My App/run`, is left to the runner.
fn is_command_line(command: &str) -> bool {
    let mut later_words = command.split_whitespace().skip(1).peekable();
    let is_argument = |word: &str| {
        let is_option = word.starts_with('-') && word.len() > 1 && !word.contains('/');
        is_option || word.starts_with('/') || word.starts_with("./")
    };
    later_words.peek().is_some() && (!command.contains('/') || later_words.any(is_argument))
}

/// Splits a command line as a shell does. If it needs more of a shell than quotes, the result starts one.
fn split(line: &str) -> Vec<Value> {
    let words = shlex::split(line).filter(|_| !line.contains(['&', '|', ';', '<', '>', '$']));
    match words {
        Some(words) => words.into_iter().map(Value::from).collect(),
        None => vec![json!("sh"), json!("-c"), json!(line)],
    }
}

/// The two fields for a program and its arguments.
fn command_form(words: &[Value]) -> String {
    let form = words
        .split_first()
        .map(|(program, args)| format!(r#""command": {program}, "args": {}"#, json!(args)));
    form.filter(|form| form.len() <= MAX_SHOWN_BYTES)
        .unwrap_or_else(|| r#""command": "python3", "args": ["app.py"]"#.to_owned())
}
