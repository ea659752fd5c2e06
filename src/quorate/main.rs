//! The `quorate` binary: wiring and exit codes only.

#![forbid(unsafe_code)]

use std::{ffi::OsStr, process::ExitCode};

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use quorate::{
    dev::{self, DevArgs, demo::DemoArgs},
    process::{
        self, ManagerArgs, RunnerArgs, end,
        example_agent::{self, ExampleAgentArgs},
    },
};
use quorate_cli::{self as cli, CliCommand, Global};
use quorate_model::{failpoints, injected_bugs};
use quorate_runner::{bridge, exec};
use quorate_runtime::machine;
use quorate_security as security;

/// A manager is one of many small allocations, freed on other threads; the C library's allocator spent
/// a quarter of its time on them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A replicated control plane for agents that run inside containers
#[derive(Debug, Parser)]
#[command(name = "quorate", version, subcommand_required = true, after_help = cli::EXIT_CODES)]
struct CommandLine {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Run a complete development cluster of managers and runners on this machine
    #[command(after_help = end::EXIT_CODES)]
    Dev(DevArgs),
    /// Run a demo in which a temporary cluster survives the loss of its leader and of a container
    Demo(DemoArgs),
    /// Run a manager, one member of the replicated control plane
    #[command(after_help = end::EXIT_CODES)]
    Manager(Box<ManagerArgs>),
    /// Run a runner, the process inside a container that starts and stops agents
    #[command(after_help = end::EXIT_CODES)]
    Runner(Box<RunnerArgs>),
    /// Run a minimal agent for demos and tests
    #[command(hide = true)]
    ExampleAgent(ExampleAgentArgs),
    #[command(flatten)]
    Noun(Box<CliCommand>),
}

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1);
    let first = args.next().unwrap_or_default();
    // It runs as an agent, whose programs keep the umask that it was given.
    if first == bridge::SUBCOMMAND {
        return ExitCode::from(bridge::run(args));
    }
    security::files::keep_to_owner();
    // Before anything else: what follows becomes another program, and must not start threads first.
    if first == exec::SUBCOMMAND {
        exec::run(args)
    }
    if first == process::hold::SUBCOMMAND {
        return ExitCode::from(process::hold::run());
    }
    if first == quorate_model::FIREWALL_SUBCOMMAND {
        let installed = quorate_runner::install_table(args.next().as_deref());
        let installed =
            installed.inspect_err(|error| eprintln!("cannot install the firewall's rules: {error}"));
        return ExitCode::from(installed.map_or(end::FAILED, |()| end::OK));
    }
    if let Err(error) = machine::forbid_core_dumps() {
        eprintln!("quorate: cannot disable core dumps, so a crash may write keys to disk: {error}");
    }
    let _armed = match faults_of_tests() {
        Ok(armed) => armed,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(end::USAGE);
        }
    };
    if let Some(code) = run_process(&first) {
        return ExitCode::from(code);
    }
    // A failure to parse ends the process here, with 2.
    let mut command = command();
    // `quorate help` keeps the complete list of commands, options and exit codes.
    if first != "help" {
        command = cli::with_overview(command);
    }
    let matches = command.get_matches_mut();
    let CommandLine { global, what } =
        CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit());
    ExitCode::from(match what {
        What::Dev(args) => dev::run(&args),
        What::Demo(args) => dev::demo::run(&args),
        What::Manager(args) => process::manager(&args),
        What::Runner(args) => process::runner(&args),
        What::ExampleAgent(args) => example_agent::run(&args),
        What::Noun(noun) => match noun.on_data() {
            Some(cli::OnData::Recover(asked)) => process::recover_with(
                &asked.data_dir,
                asked.force,
                asked.wait(),
                asked.keep_running,
                |what| asked.sure.agrees_to(what),
            ),
            Some(cli::OnData::Upgrade(asked)) => {
                process::upgrade_data(&asked.data_dir, &asked.without, &asked.to)
            }
            Some(cli::OnData::Restore(asked)) => restore(asked),
            None => {
                security::install_crypto();
                let builder = tokio::runtime::Builder::new_current_thread();
                process::block_on(builder, async {
                    Ok(cli::run_boxed(global, *noun, &mut command).await)
                })
            }
        },
    })
}

fn restore(asked: &cli::Restore) -> u8 {
    let restoring = asked.sealed.key_or_code().map(|key| process::Restoring {
        file: &asked.sealed.file,
        key,
        config: asked.config.as_deref(),
        set: &asked.set,
        data_dir: asked.data_dir.as_deref(),
        cluster: asked.cluster.as_deref(),
        force: asked.force,
        wait: asked.wait(),
        keep_running: asked.keep_running,
        new_admin_token: asked.new_admin_token,
    });
    restoring.map_or_else(
        |code| code,
        |restoring| process::restore(restoring, |what| asked.sure.agrees_to(what)),
    )
}

/// Runs a manager or a runner without building the whole command line, whose megabytes they would keep for their life. Gives
/// `None` for anything else, and for help and mistakes, which the whole command line tells.
fn run_process(first: &OsStr) -> Option<u8> {
    fn parsed<A: Args>() -> Option<A> {
        let alone = A::augment_args(clap::Command::new("quorate"));
        let matches = alone.try_get_matches_from(std::env::args_os().skip(1)).ok()?;
        A::from_arg_matches(&matches).ok()
    }
    match first.to_str()? {
        "manager" => parsed().map(|args| process::manager(&args)),
        "runner" => parsed().map(|args| process::runner(&args)),
        _ => None,
    }
}

/// What the environment asks for in a build for tests; nothing in any other.
fn faults_of_tests() -> Result<failpoints::Armed, String> {
    if let Some(bug) = injected_bugs::chosen()? {
        eprintln!("planted bug: {}: {}", bug.name, bug.breaks);
    }
    failpoints::arm()
}

/// The whole command line. Processes take none of what says which cluster to speak to.
fn command() -> clap::Command {
    // This builds the command line, which gives the subcommands the global options.
    let mut command = cli::with_short_deploy_help(cli::with_examples(CommandLine::command()));
    let unshared = |arg: clap::Arg| if arg.is_global_set() { arg.hide(true) } else { arg };
    for process in ["dev", "demo", "manager", "runner", "example-agent"] {
        command = command.mut_subcommand(process, |process| process.mut_args(unshared));
    }
    command
}
