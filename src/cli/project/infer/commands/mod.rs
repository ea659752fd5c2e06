//! Chooses the commands of a project: those of its `Procfile` or hosting platform, else that of its framework, else its [main program](super).
//!
//! Python's web applications are started by `serve.py`, which travels in the code bundle. It selects a server among the installed
//! ones, and applies the gateway's path prefix.

mod agent_servers;
mod frameworks;
mod node;
pub(crate) mod platforms;
mod procfile;
mod shell;

use std::collections::BTreeMap;

pub(crate) use self::shell::strict;
use super::{Program, Sources};
use crate::{model::ExposeProtocol, terminal::error::CliError};

/// The launcher's path in the bundle, and its content.
pub(crate) const LAUNCHER: (&str, &str) = (".quorate/serve.py", include_str!("serve.py"));

/// How a command learns its port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Listens {
    /// It needs none.
    #[default]
    No,
    /// It reads `$PORT`.
    OnVariable,
    /// It takes `--port`, and otherwise listens only for the gateway.
    OnOption,
    /// Its command line names this port.
    On(u16),
}

/// A command line, and what is known about its program.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Command {
    pub words: Vec<String>,
    pub listens: Listens,
    /// The protocol with which it can be exposed.
    pub speaks: Option<ExposeProtocol>,
    /// Whether all requests of a browser must reach the same replica.
    pub needs_affinity: bool,
    /// The interpreter that its container needs.
    pub interpreter: Option<&'static str>,
    /// Why it cannot work, and the next step. Only an agent that already has this command may keep it.
    pub obstacle: Option<(String, &'static str)>,
}

/// All that a project runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Commands {
    pub main: Command,
    /// The further processes, by their type.
    pub others: Vec<(String, Command)>,
    /// The types in the `Procfile` that are not started.
    pub skipped: Vec<String>,
    pub release: Option<Command>,
    /// The variables that the hosting platform's file sets.
    pub env: BTreeMap<String, String>,
    /// The variables for which that platform generates a secret.
    pub generated: Vec<String>,
}

/// The settings that affect the choice.
#[derive(Default)]
pub(crate) struct Wishes<'a> {
    pub protocol: Option<ExposeProtocol>,
    pub is_job: bool,
    /// The `processes` setting.
    pub processes: Option<&'a [String]>,
}

impl Command {
    pub fn of(words: Vec<String>) -> Self {
        let is_first = |name: &&str| words.first().is_some_and(|first| first == name);
        Self {
            interpreter: ["python3", "node"].into_iter().find(is_first),
            words,
            ..Self::default()
        }
    }

    /// A command line for a shell.
    pub fn of_line(line: &str) -> Self {
        shell::command(line, |_| None)
    }

    fn launched(kind: &str, args: &[&str]) -> Self {
        let words = ["python3", LAUNCHER.0, kind]
            .into_iter()
            .chain(args.iter().copied());
        Self::of(words.map(str::to_owned).collect())
    }

    fn serving(self, protocol: ExposeProtocol, listens: Listens) -> Self {
        Self {
            speaks: Some(protocol),
            listens,
            ..self
        }
    }

    pub fn uses_launcher(&self) -> bool {
        self.words.iter().any(|word| word.contains(LAUNCHER.0))
    }

    /// The command line. Without `port`, it listens only for the gateway. `has_args` tells whether the spec appends arguments.
    pub fn words(&self, port: Option<u16>, has_args: bool) -> Vec<String> {
        let mut words = self.words.clone();
        if let Some(port) = port.filter(|_| self.listens == Listens::OnOption) {
            words.extend(["--port".to_owned(), port.to_string()]);
        }
        if let [shell, option, line] = &mut words[..]
            && (shell.as_str(), option.as_str(), has_args) == ("sh", "-c", true)
        {
            line.push_str(r#" "$@""#);
            words.push("sh".into());
        }
        words
    }
}

impl From<Command> for Commands {
    fn from(main: Command) -> Self {
        Self {
            main,
            ..Self::default()
        }
    }
}

/// `None` if the project has no candidate at all.
pub(crate) fn find(sources: &Sources<'_>, wishes: &Wishes<'_>) -> Result<Option<Commands>, CliError> {
    let procfile = procfile::read(sources, wishes.processes)?;
    let main = match procfile.main {
        Some(main) if !wishes.is_job => Some(main),
        _ => without_procfile(sources, wishes)?,
    };
    Ok(main.map(|main| match wishes.is_job {
        true => main.into(),
        false => Commands {
            main,
            others: procfile.others,
            skipped: procfile.skipped,
            release: procfile.release,
            env: procfile.env,
            generated: procfile.generated,
        },
    }))
}

fn without_procfile(sources: &Sources<'_>, wishes: &Wishes<'_>) -> Result<Option<Command>, CliError> {
    let serves_itself = matches!(
        wishes.protocol,
        Some(ExposeProtocol::Keys | ExposeProtocol::Webhook)
    );
    let framework = match wishes.is_job || serves_itself {
        true => Ok(None),
        false => frameworks::find(sources, wishes.protocol),
    };
    if let Ok(Some(command)) = framework {
        return Ok(Some(command));
    }
    if sources.python_main().is_none()
        && sources.only_script().is_none()
        && let Some(command) = node::start(sources)?
    {
        return Ok(Some(command));
    }
    let program = sources.find_program();
    let script = match &program {
        Ok(Some(Program::Command(words))) if words[0] == "python3" => words.get(1).cloned(),
        _ => None,
    };
    // These servers replace only a script.
    let is_open = script.is_some() || framework.is_ok() && !matches!(program, Ok(Some(_)));
    let may_serve = !wishes.is_job && !serves_itself;
    if is_open
        && may_serve
        && let Some(command) = agent_servers::find(sources, script.as_deref())
    {
        return Ok(Some(command));
    }
    match program {
        Ok(Some(Program::Asgi(app))) => Ok(Some(frameworks::web("asgi", &[&app]))),
        Ok(Some(Program::Command(mut words))) => {
            if let [shell, script] = &mut words[..]
                && shell == "sh"
                && sources.text(script).is_some_and(|text| is_for_bash(&text))
            {
                *shell = "bash".into();
            }
            Ok(Some(Command {
                obstacle: script.and_then(|file| agent_servers::obstacle(sources, &file)),
                ..node::classify(sources, Command::of(words))
            }))
        }
        // Several applications are the better explanation.
        undecided => framework.and(undecided.map(|_| None)),
    }
}

fn is_for_bash(script: &str) -> bool {
    script
        .lines()
        .next()
        .is_some_and(|first| first.starts_with("#!") && first.contains("bash"))
}
