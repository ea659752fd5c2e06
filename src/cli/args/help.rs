//! The short forms of the help, its examples, and manual pages.
//!
//! `overview.txt` has the commands by task, for `quorate --help`. A test checks that it names every command and fits on a screen.
//!
//! `examples.txt` has the examples, a line each. A line is shown by the verb that it names, and a noun shows a few lines of
//! its verbs. A test parses each of them, and looks that every verb has two.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use clap::{Arg, Args, Command};
use clap_mangen::Man;
use serde_json::json;

use crate::{CliError, output::Output};

const EXAMPLES: &str = include_str!("examples.txt");

const OVERVIEW: &str = include_str!("overview.txt");

/// The flags that `quorate deploy -h` shows.
const COMMON_DEPLOY_FLAGS: &str =
    "name port watch dry-run save replicas env env-file secret sync expose public help";

const FIRST_STEPS: &str = "  quorate deploy ./my-project
  quorate agent deploy --name web -- python3 -m http.server
  quorate logs web -f";

/// How many examples a noun shows.
const OF_NOUN: usize = 4;

/// Replaces the top-level help with an overview that fits on one screen.
pub fn with_overview(command: Command) -> Command {
    let style = command.get_styles().get_header();
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let groups = OVERVIEW
        .split("\n\n")
        .filter_map(|group| offered(&command, group));
    let overview = Vec::from_iter(groups).join("\n\n");
    let plain = format!("{about}\n\nUsage: quorate [OPTIONS] <COMMAND>\n\n{overview}");
    let lines = plain.lines().map(|line| match line.split_once(':') {
        Some((heading, rest)) if !line.starts_with(' ') => format!("{style}{heading}:{style:#}{rest}"),
        _ => line.to_owned(),
    });
    let text = Vec::from_iter(lines).join("\n");
    command.override_help(text)
}

/// Whether the program has a command. The client for laptops hides some.
fn offers(command: &Command, name: &str) -> bool {
    command
        .find_subcommand(name)
        .is_some_and(|inner| !inner.is_hide_set())
}

/// A paragraph of the overview without the commands that the program lacks, or `None` if it has none of them.
fn offered(command: &Command, group: &str) -> Option<String> {
    let kept =
        |names: &str| Vec::from_iter(names.split(", ").filter(|name| offers(command, name))).join(", ");
    if let Some(names) = group.strip_prefix("Other commands: ") {
        return Some(format!("Other commands: {}", kept(names)));
    }
    let Some((heading, rows)) = group.split_once(":\n") else {
        return Some(group.to_owned());
    };
    let rows = rows.lines().filter_map(|row| {
        let (names, rest) = row.trim_start().split_once("  ")?;
        let (left, width) = (kept(names), names.len());
        (!left.is_empty()).then(|| format!("\n  {left:width$}  {rest}"))
    });
    let rows = String::from_iter(rows);
    (!rows.is_empty()).then(|| format!("{heading}:{rows}"))
}

/// Builds the whole command line, and leaves only the common flags in `quorate deploy -h`.
pub fn with_short_deploy_help(command: Command) -> Command {
    let is_rare = |long: &str| !COMMON_DEPLOY_FLAGS.split(' ').any(|common| common == long);
    let hide_rare = |arg: Arg| {
        let hide = arg.get_long().is_some_and(is_rare);
        arg.hide_short_help(hide)
    };
    let shorten = |inner: Command| match inner.get_name() {
        "deploy" => inner.mut_args(hide_rare),
        _ => inner,
    };
    // The build decides whether `-h` differs from `--help`, but only afterwards does `deploy` have the global options.
    let mut command = command.mut_subcommands(shorten);
    command.build();
    command.mut_subcommands(shorten)
}

/// Gives the whole command line its examples.
pub fn with_examples(command: Command) -> Command {
    let all: Vec<_> = EXAMPLES.lines().filter(|line| !line.is_empty()).collect();
    let after = command
        .get_after_help()
        .map(ToString::to_string)
        .unwrap_or_default();
    let start = if offers(&command, "dev") {
        "dev"
    } else {
        "login TOKEN"
    };
    command
        .after_help(format!("Examples:\n  quorate {start}\n{FIRST_STEPS}\n\n{after}"))
        .mut_subcommands(|inner| examples_below(inner, "quorate ", &all))
}

fn examples_below(command: Command, above: &str, lines: &[&str]) -> Command {
    let words = format!("{above}{} ", command.get_name());
    // An example may be a part of a pipe. It belongs to the first command of ours in it.
    let names_it = |line: &&str| {
        let ours = line.find("quorate ").map_or("", |at| &line[at..]);
        ours.starts_with(&words) || ours == words.trim_end()
    };
    let own: Vec<_> = lines.iter().copied().filter(names_it).collect();
    if own.is_empty() {
        return command;
    }
    let step = if command.has_subcommands() {
        own.len().div_ceil(OF_NOUN)
    } else {
        1
    };
    let shown: Vec<_> = own.iter().copied().step_by(step).collect();
    let after = command.get_after_help().map(|text| format!("\n\n{text}"));
    command
        .after_help(format!(
            "Examples:\n  {}{}",
            shown.join("\n  "),
            after.unwrap_or_default()
        ))
        .mut_subcommands(|inner| examples_below(inner, &words, &own))
}

/// `quorate man`.
#[derive(Debug, Args)]
pub struct Manual {
    /// Output directory for the man pages; created if it does not exist
    #[arg(value_name = "DIR")]
    to: PathBuf,
}

/// `command` is the whole command line.
pub(crate) fn manual(asked: &Manual, command: &mut Command, output: &Output) -> Result<(), CliError> {
    let dir = &asked.to;
    command.build();
    let count = make_dir(dir)
        .and_then(|()| pages(command, dir))
        .map_err(|error| {
            CliError::local(
                format!("cannot write the man pages to {}: {error}", dir.display()),
                "check the directory's permissions, or use another directory",
            )
        })?;
    let sentence = format!("wrote {count} manual pages to {}", dir.display());
    output.print_result(&sentence, &json!({"dir": dir.to_string_lossy(), "pages": count}))
}

/// This process keeps what it makes to its owner, and pages are for everybody.
fn make_dir(dir: &Path) -> std::io::Result<()> {
    let new: Vec<_> = dir
        .ancestors()
        .take_while(|one| !one.as_os_str().is_empty() && !one.exists())
        .collect();
    fs::create_dir_all(dir)?;
    new.into_iter()
        .try_for_each(|one| fs::set_permissions(one, fs::Permissions::from_mode(0o755)))
}

fn pages(command: &Command, dir: &Path) -> std::io::Result<usize> {
    let is_help = |inner: &Command| inner.get_name() == "help";
    let page = command
        .clone()
        .mut_subcommands(|inner| if is_help(&inner) { inner.hide(true) } else { inner });
    let source = concat!("quorate ", env!("CARGO_PKG_VERSION"));
    let file = Man::new(page).source(source).generate_to(dir)?;
    fs::set_permissions(file, fs::Permissions::from_mode(0o644))?;
    let shown = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set() && !is_help(inner));
    Ok(1 + shown
        .map(|inner| pages(inner, dir))
        .sum::<std::io::Result<usize>>()?)
}
