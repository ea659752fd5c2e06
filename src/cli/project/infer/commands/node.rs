//! The `start` script of `package.json`. It runs without npm, which not every container with Node has.

use super::{Command, Listens, shell};
use crate::{model::ExposeProtocol, project::infer::Sources, terminal::error::CliError};

const WEB_PACKAGES: &str =
    "express fastify koa hono next nuxt restify serve http-server @hapi/hapi @nestjs/core";

const MCP_PACKAGES: [&str; 2] = ["@modelcontextprotocol/sdk", "@modelcontextprotocol/server"];

/// Where npm puts the programs of packages.
const PROGRAMS: &str = "node_modules/.bin";

pub(super) fn start(sources: &Sources<'_>) -> Result<Option<Command>, CliError> {
    let manifest = sources.node_manifest();
    let Some(start) = manifest["scripts"]["start"]
        .as_str()
        .filter(|line| !line.trim().is_empty())
    else {
        return Ok(None);
    };
    sources.check_node_modules()?;
    let line = manifest["scripts"]["prestart"]
        .as_str()
        .map_or_else(|| start.to_owned(), |before| format!("{before} && {start}"));
    let command = Command::of_line(&line);
    if let [node, file] = &command.words[..]
        && node == "node"
        && manifest["scripts"]["build"].is_string()
        && let Some((dir, _)) = file.trim_start_matches("./").split_once('/')
        && !sources.listing.has(dir)
    {
        return Err(CliError::usage(
            format!("the `start` script runs {file}, which is not among the files to deploy"),
            format!("set `build = \"npm run build\"` and `include = [\"{dir}\"]` in quorate.toml"),
        ));
    }
    let command = Command {
        interpreter: Some("node"),
        ..with_local_programs(sources, command)
    };
    let command = match shell::fixed_port(&line) {
        Some(port) => command.serving(ExposeProtocol::Http, Listens::On(port)),
        None if line.contains("$PORT") || line.contains("${PORT") => {
            command.serving(ExposeProtocol::Http, Listens::OnVariable)
        }
        None => classify(sources, command),
    };
    Ok(Some(command))
}

/// Lets a command find the programs of the project's packages, as it does under npm.
pub(super) fn with_local_programs(sources: &Sources<'_>, mut command: Command) -> Command {
    if !sources.listing.has(PROGRAMS) {
        return command;
    }
    match &mut command.words[..] {
        [shell, option, line] if shell == "sh" && option == "-c" => {
            *line = format!("PATH=\"$PWD/{PROGRAMS}:$PATH\"; {line}");
        }
        [program, ..] if sources.listing.has(format!("{PROGRAMS}/{program}")) => {
            *program = format!("{PROGRAMS}/{program}");
        }
        _ => {}
    }
    command
}

/// Notes the protocol of a Node program. It gets no port, because it may have a fixed one.
pub(super) fn classify(sources: &Sources<'_>, command: Command) -> Command {
    if command.interpreter != Some("node") {
        return command;
    }
    let manifest = sources.node_manifest();
    let requires = |package: &str| manifest["dependencies"].get(package).is_some();
    let code = command
        .words
        .iter()
        .find_map(|word| sources.text(word))
        .unwrap_or_default();
    let is_web = WEB_PACKAGES.split(' ').any(requires) || code.contains(".listen(");
    let speaks = match MCP_PACKAGES.into_iter().any(requires) {
        true if code.contains("StdioServerTransport") => Some(ExposeProtocol::McpStdio),
        true if code.contains("StreamableHTTPServerTransport") => Some(ExposeProtocol::Mcp),
        _ => is_web.then_some(ExposeProtocol::Http),
    };
    Command { speaks, ..command }
}
