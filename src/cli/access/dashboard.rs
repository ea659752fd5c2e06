//! `quorate dashboard` opens the dashboard in a browser, signed in with a one-time link.

use std::{env, process::Stdio};

use clap::Args;
use serde_json::json;
use tokio::process::Command;

use crate::{CliError, Context, client::Relay, model::text::escaped};

/// The arguments of `quorate dashboard`.
#[derive(Debug, Args)]
pub struct DashboardArgs {
    /// Print the link without opening a browser
    #[arg(long)]
    no_open: bool,
    /// Local port to serve the dashboard on [default: a free one]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Link to the manager itself and exit; the browser shows a certificate warning unless it trusts the cluster's CA
    #[arg(long, conflicts_with = "port")]
    direct: bool,
}

pub(crate) async fn run(context: &Context, args: &DashboardArgs) -> Result<(), CliError> {
    let client = &context.client;
    if args.direct {
        let link = client
            .create_sign_in_code()
            .await?
            .link(client.current_endpoint());
        present(context, args, &link)?;
        if link.starts_with("https:") {
            eprintln!(
                "The manager's certificate is signed by the cluster's own CA, so the browser shows a warning. To avoid it, run \
                 `quorate dashboard` without --direct, or run `quorate cluster ca save ca.pem` and import that file into the \
                 browser as a certificate authority."
            );
        }
        return Ok(());
    }
    // With a fixed default, an open tab would send its token to the next cluster that is relayed on that port.
    let port = args.port.unwrap_or(0);
    let relay = Relay::bind(client, port).await.map_err(|error| {
        CliError::local(
            format!("cannot listen on port {port} of 127.0.0.1: {error}"),
            "choose another port with --port, or omit it for a free one",
        )
    })?;
    present(context, args, &relay.sign_in_link().await?)?;
    eprintln!("Keep this command running while you use the dashboard. Press Ctrl-C to stop it.");
    match relay.run(|line| eprintln!("{}", escaped(line))).await {}
}

fn present(context: &Context, args: &DashboardArgs, link: &str) -> Result<(), CliError> {
    context.output.print_result(link, &json!({ "url": link }))?;
    eprintln!("The link signs in one browser as you, within 10 minutes.");
    if !args.no_open && !openers(link).iter().any(|command| start(command)) {
        eprintln!("No browser was found: open the link yourself, or set BROWSER.");
    }
    Ok(())
}

/// Returns the commands that may open `link`, in the order in which to try them.
pub(super) fn openers(link: &str) -> Vec<Vec<String>> {
    let mut commands = browser_commands(&env::var("BROWSER").unwrap_or_default(), link);
    // Without a display, xdg-open would start a text browser, which cannot run the dashboard.
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| env::var_os(name).is_some());
    if cfg!(target_os = "macos") {
        commands.push(vec!["open".into(), link.into()]);
    } else if has_display {
        commands.push(vec!["xdg-open".into(), link.into()]);
    }
    commands
}

/// Parses `$BROWSER`: commands separated by colons, in which `%s` stands for the link.
fn browser_commands(variable: &str, link: &str) -> Vec<Vec<String>> {
    let commands = variable
        .split(':')
        .filter_map(shlex::split)
        .filter(|words| !words.is_empty());
    let with_link = commands.map(|mut words| {
        if !words.iter().any(|word| word.contains("%s")) {
            words.push("%s".into());
        }
        words.iter().map(|word| word.replace("%s", link)).collect()
    });
    with_link.collect()
}

/// Starts a browser in its own process group, so that Ctrl-C does not close it. Returns whether it started.
pub(super) fn start(command: &[String]) -> bool {
    command.split_first().is_some_and(|(program, args)| {
        let mut browser = Command::new(program);
        browser.args(args).env_remove("QUORATE_TOKEN").process_group(0);
        browser
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        browser.spawn().is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_browser_variable_lists_commands() {
        assert!(browser_commands("", "L").is_empty());
        assert_eq!(
            browser_commands("firefox --new-tab:'my browser' --app=%s", "L"),
            [vec!["firefox", "--new-tab", "L"], vec!["my browser", "--app=L"]]
        );
    }
}
