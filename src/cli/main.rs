//! The client for laptops: `quorate` without the commands that run or install a manager or a runner.
//!
//! Nothing that it runs may need Linux. `make client-macos` checks that it links for macOS, and a test runs it without `/proc`.

#![forbid(unsafe_code)]

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches, Parser};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use quorate_cli::{self as cli, CliCommand, Global};
use quorate_runtime::machine;
use quorate_security as security;

/// The commands that only the full program has.
const SERVER_COMMANDS: [&[&str]; 9] = [
    &["dev"],
    &["demo"],
    &["manager"],
    &["runner"],
    &["setup"],
    &["join"],
    &["cluster", "recover"],
    &["cluster", "upgrade-data"],
    &["cluster", "snapshot", "restore"],
];

/// The client of a replicated control plane for agents that run inside containers
#[derive(Debug, Parser)]
#[command(name = "quorate", version, subcommand_required = true, after_help = cli::EXIT_CODES)]
struct CommandLine {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: CliCommand,
}

fn main() -> ExitCode {
    security::files::keep_to_owner();
    if let Err(error) = machine::forbid_core_dumps() {
        eprintln!("quorate: cannot disable core dumps, so a crash may write keys to disk: {error}");
    }
    // macOS starts with 256, which a few forwarded ports use up. It may reject an unlimited value; the limit then stays.
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, soft.max(hard.min(10_240)), hard);
    }
    let command = SERVER_COMMANDS
        .into_iter()
        .fold(CommandLine::command(), with_placeholder);
    let mut command = cli::with_short_deploy_help(cli::with_examples(command));
    if std::env::args_os().nth(1).is_none_or(|first| first != "help") {
        command = cli::with_overview(command);
    }
    let matches = command.get_matches_mut();
    if let Some(what) = server_command(&matches) {
        eprintln!("error: {what} is not part of this program, which is only the client");
        eprintln!("  next: run it on a Linux machine that has the full program");
        return ExitCode::from(2);
    }
    let asked =
        CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit());
    security::install_crypto();
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let code = runtime.block_on(cli::run_boxed(asked.global, asked.command, &mut command));
            // A blocking task, such as a name lookup, must not delay the exit.
            runtime.shutdown_background();
            ExitCode::from(code)
        }
        Err(error) => {
            eprintln!("error: cannot start the runtime: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Puts a hidden command at `path` that accepts any arguments, so that its user gets an explanation instead of a parse error.
fn with_placeholder(command: Command, path: &[&'static str]) -> Command {
    match *path {
        [] => command,
        [name] => {
            let anything = Arg::new("arguments").num_args(0..).allow_hyphen_values(true);
            let placeholder = Command::new(name)
                .hide(true)
                .disable_help_flag(true)
                .arg(anything);
            match command.find_subcommand(name) {
                Some(_) => command.mut_subcommand(name, |_| placeholder),
                None => command.subcommand(placeholder),
            }
        }
        [name, ref rest @ ..] => command.mut_subcommand(name, |inner| with_placeholder(inner, rest)),
    }
}

/// Names the chosen command, if it needs the full program.
fn server_command(matches: &ArgMatches) -> Option<String> {
    // Without a machine, `leave` stops the services of this one.
    if matches
        .subcommand_matches("leave")
        .is_some_and(|leave| !leave.contains_id("machine"))
    {
        return Some("`quorate leave` without a machine's name".into());
    }
    let path = SERVER_COMMANDS.iter().find(|path| is_chosen(matches, path))?;
    Some(format!("`quorate {}`", path.join(" ")))
}

fn is_chosen(matches: &ArgMatches, path: &[&str]) -> bool {
    let inner = path.iter().try_fold(matches, |matches, name| {
        matches
            .subcommand()
            .filter(|(chosen, _)| chosen == name)
            .map(|(_, inner)| inner)
    });
    inner.is_some()
}
