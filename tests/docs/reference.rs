//! Generates the references of commands, configuration, metrics and error codes, and fails if a committed page is out of date.
//!
//! To update the pages, run `QUORATE_GOLDEN=write cargo test --test docs`.

use std::{fs, mem, path::Path, process::Command};

use quorate_http::Code;
use quorate_runtime::telemetry;

const UPDATE: &str = "QUORATE_GOLDEN=write cargo test --test docs";

/// The headings of the global options, which `--help` repeats for every client command.
const GLOBAL_SECTIONS: [&str; 2] = ["Cluster:", "Output:"];

const COMMAND_LINE: &str = "\
# Command reference

This page lists the help of every `quorate` command; [Command-line conventions](cli-conventions.md) has the rules that they share.

The options under `Cluster` and `Output` are global and are shown only once. They do not apply to `dev`, `demo`, `manager` and `runner`.
";

const CONFIGURATION: &str = "\
# Configuration reference

This page lists every configuration key of the manager and the runner; [Set up a cluster](../install.md) shows how to use them.

Set a key in the TOML file that you pass to `--config`, in its environment variable, or with `--set KEY=VALUE`. Flags override
variables, and variables override the file. `--print-config` prints the result. An unknown key is an error.

Write sizes as `1MiB`, `64KiB` or a number of bytes, and durations as `100ms`, `3s`, `5m` or `24h`. In variables and flags,
separate list items with commas, and write labels as `zone=a,disk=ssd`. An array of tables, such as `[[bootstrap.peers]]`, has a
single variable, which takes a TOML array: `[{ id = 1, ... }]`.
";

const METRICS: &str = "\
# Metrics reference

This page lists the Prometheus metrics that a manager exports at `/metrics`; [Operate](../operate.md#set-up-alerts) explains how to use them.

| Name | Type | Description |
|---|---|---|
";

const ERROR_CODES: &str = "\
# Error code reference

This page lists the stable values of `code` in error responses; the [API reference](api.md#requests-and-responses) explains how to handle errors.

| Code | HTTP status | Title |
|---|---|---|
";

const KEY_TABLE: &str = "| Key | Default | Environment variable | Description |\n|---|---|---|---|\n";

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Compares a committed page with `content`, or writes it if `QUORATE_GOLDEN` is `write`.
pub fn check_page(name: &str, content: &str) {
    let dir = root().join("docs/reference");
    let expected = format!("{content}\n<!-- Generated; do not edit. To update: {UPDATE} -->\n");
    if std::env::var("QUORATE_GOLDEN").is_ok_and(|mode| mode == "write") {
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(name), expected).unwrap();
    } else {
        let committed = fs::read_to_string(dir.join(name)).unwrap_or_default();
        let difference = committed
            .lines()
            .zip(expected.lines())
            .find(|(old, new)| old != new);
        assert!(
            committed == expected,
            "docs/reference/{name} is out of date; run `{UPDATE}`\nfirst difference: {difference:#?}"
        );
    }
}

/// Formats one row of a Markdown table.
pub fn row(cells: &[&str]) -> String {
    let cells: Vec<_> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// Returns the complete help of a command such as `quorate agent ls`.
fn help(command: &str) -> String {
    match command {
        "quorate" => printed_by("quorate help"),
        _ => printed_by(&format!("{command} --help")),
    }
}

/// Returns the output of a command line, wrapped at a fixed width.
fn printed_by(command: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(command.split(' ').skip(1))
        .env_clear()
        .env("COLUMNS", "100")
        .output()
        .unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Pairs each line of a help text with the heading of its section, which is the last unindented line.
fn lines_by_section(help: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut heading = "";
    help.lines().map(move |line| {
        if !line.is_empty() && !line.starts_with(' ') {
            heading = line;
        }
        (heading, line.trim_end())
    })
}

/// Returns the subcommands that a help text lists, except `help`. Hidden commands are not listed.
fn subcommands(help: &str) -> Vec<&str> {
    lines_by_section(help)
        .filter(|(heading, _)| *heading == "Commands:")
        .filter_map(|(_, line)| line.strip_prefix("  ")?.split(' ').next())
        // A wrapped description is indented further, so its first word is empty.
        .filter(|name| !name.is_empty() && *name != "help")
        .collect()
}

/// Appends the help of a command and of all its subcommands.
fn append_command(page: &mut String, command: &str) {
    let text = help(command);
    let depth = command.matches(' ').count();
    let lines: Vec<_> = lines_by_section(&text)
        .filter(|(heading, _)| depth == 0 || !GLOBAL_SECTIONS.contains(heading))
        .map(|(_, line)| line)
        .collect();
    let level = "#".repeat(depth.max(1) + 1);
    let body = lines.join("\n");
    page.push_str(&format!(
        "\n{level} {command}\n\n```text\n{}\n```\n",
        body.trim_end()
    ));
    for name in subcommands(&text) {
        append_command(page, &format!("{command} {name}"));
    }
}

/// Appends the keys of `config/{process}.toml`, each described by the comment above it.
///
/// The tests of `src/runtime/config` check that the file has exactly the keys and the defaults of the code.
fn append_keys(page: &mut String, process: &str) {
    let path = format!("config/{process}.toml");
    let file = fs::read_to_string(root().join(&path)).unwrap();
    let (_header, body) = file.split_once("\n\n").unwrap();
    page.push_str(&format!(
        "\n## quorate {process}\n\n[`{path}`](../../{path}) is a commented file with these keys.\n\n{KEY_TABLE}"
    ));
    let (mut section, mut comment) = ("", Vec::new());
    for line in body.lines().filter(|line| !line.is_empty()) {
        if let Some(text) = line.strip_prefix("# ") {
            comment.push(text);
            continue;
        }
        let description = mem::take(&mut comment).join(" ");
        assert!(!description.is_empty(), "{path}: `{line}` needs a comment");
        let setting = line.trim_start_matches('#');
        if setting.starts_with('[') {
            section = setting;
            page.push_str(&format!(
                "\n### {process}: `{section}`\n\n{description}\n\n{KEY_TABLE}"
            ));
            continue;
        }
        let (name, value) = setting.split_once(" = ").unwrap();
        let table = section.trim_matches(['[', ']']);
        let key = if table.is_empty() {
            name.to_owned()
        } else {
            format!("{table}.{name}")
        };
        // Labels and arrays of tables have one variable for the whole section.
        let is_whole = section == "[labels]" || section.starts_with("[[");
        let settable = if is_whole { table } else { key.as_str() };
        let variable = format!("`QUORATE_{}`", settable.replace('.', "_").to_uppercase());
        let (default, description) = if line.starts_with('#') {
            ("unset".to_owned(), format!("{description} Example: `{value}`"))
        } else {
            (format!("`{value}`"), description)
        };
        let key = format!("`{key}`");
        page.push_str(&row(&[&key, &default, &variable, &description]));
    }
}

#[test]
fn the_command_reference_is_up_to_date() {
    let mut page = COMMAND_LINE.to_owned();
    append_command(&mut page, "quorate");
    assert!(
        page.contains("\n### quorate agent deploy\n"),
        "subcommands were not found"
    );
    for heading in GLOBAL_SECTIONS {
        let count = page.lines().filter(|line| *line == heading).count();
        assert_eq!(count, 1, "{heading}");
    }
    check_page("command-line.md", &page);
}

#[test]
fn the_overview_fits_on_a_screen_and_has_every_command_in_a_group() {
    let (overview, complete) = (printed_by("quorate --help"), help("quorate"));
    assert!(overview.lines().count() <= 40, "{overview}");
    assert!(overview.lines().all(|line| line.len() <= 100), "{overview}");
    let rows = overview.lines().filter_map(|line| {
        let row = line
            .strip_prefix("  ")
            .or(line.strip_prefix("Other commands: "))?;
        row.split("  ").next()
    });
    let mut grouped: Vec<_> = rows.flat_map(|names| names.split(", ")).collect();
    let mut all = subcommands(&complete);
    grouped.sort_unstable();
    all.sort_unstable();
    assert_eq!(grouped, all, "update src/cli/args/overview.txt");
}

#[test]
fn the_short_help_of_deploy_has_a_dozen_flags() {
    let flags = |command: &str| {
        let text = printed_by(command);
        let starts = text
            .lines()
            .filter(|line| line.starts_with("  -") || line.starts_with("      --"));
        starts.filter(|line| !line.contains("-h, --help")).count()
    };
    assert_eq!(flags("quorate deploy -h"), 12);
    assert!(flags("quorate deploy --help") > 50);
}

#[test]
fn the_configuration_reference_is_up_to_date() {
    let mut page = CONFIGURATION.to_owned();
    append_keys(&mut page, "manager");
    append_keys(&mut page, "runner");
    check_page("configuration.md", &page);
}

#[test]
fn the_metrics_reference_is_up_to_date() {
    let mut page = METRICS.to_owned();
    let mut metrics = telemetry::all_metrics();
    metrics.sort_unstable();
    for (name, kind, description) in metrics {
        let name = format!("`{name}`");
        page.push_str(&row(&[name.as_str(), kind, description]));
    }
    check_page("metrics.md", &page);
}

#[test]
fn the_error_code_reference_is_up_to_date() {
    let mut page = ERROR_CODES.to_owned();
    let mut codes = Code::ALL.to_vec();
    codes.sort_by_key(|code| (code.status().as_u16(), code.as_str()));
    for code in codes {
        let (name, status) = (format!("`{}`", code.as_str()), code.status().to_string());
        page.push_str(&row(&[name.as_str(), status.as_str(), code.title()]));
    }
    check_page("error-codes.md", &page);
}
