//! `quorate init`: writes a commented `quorate.toml` with what can be inferred about a project.

use std::{
    fs::{File, Permissions},
    io::Write,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
};

use clap::Args;
use serde_json::json;

use crate::{
    CliError,
    model::{ExposeProtocol, Name},
    output::Output,
    project::{
        directory::{Location, PROJECT_FILE, Project},
        drafts::specs::DEFAULT_PORT,
        infer::{
            Sources,
            commands::{self, Commands, Listens, Wishes},
        },
    },
};

const OPTIONAL_KEYS: &str = r#"
# Without this key, a deployment keeps the number that `quorate agent scale` has set.
# replicas = 2

# env = { LOG_LEVEL = "info" }
# secrets = [{ name = "api-key", env = "API_KEY" }]
# resources = { cpu = "500m", memory = "256MiB" }
# constraints = "zone=a"

# A URL on the gateway: http, keys, webhook, mcp, mcp-stdio or a2a.
# expose = "http"

# Files beside the code are lost in an update. Those in $QUORATE_STATE_DIR are kept through updates
# and moves. Use this without `on_disconnect`, so that only one process writes them.
# checkpoint = { directory = true }

# A shell command that runs on this machine before each deployment, and the directory to bundle afterwards.
# build = { command = "make", output = "dist" }

# A shell command that runs in the cluster before each rollout. If it fails, nothing is changed.
# release = "python3 manage.py migrate"

# Files to bundle although .gitignore or .quorateignore excludes them.
# include = ["data/*.json"]

# The Python version to install dependencies for. The default is that of the containers.
# python = "3.12"
"#;

/// The arguments of `quorate init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Project directory
    #[arg(default_value = ".")]
    path: PathBuf,
    /// Agent name [default: the name of the project or of its directory]
    #[arg(long)]
    name: Option<Name>,
}

pub(crate) fn run(asked: InitArgs, output: &Output) -> Result<(), CliError> {
    if !asked.path.is_dir() {
        let what = format!("{} is not a directory", asked.path.display());
        return Err(CliError::usage(what, "name the project's directory"));
    }
    let project = Project::read(Location::of(&asked.path, None)?)?;
    if let Some(source) = &project.source {
        let what = format!("the project already has {source}");
        return Err(CliError::usage(what, "edit it, then run `quorate deploy`"));
    }
    let (location, dir) = (&project.location, &project.location.root);
    let listing = &project.code(dir).unwrap_or_default();
    let sources = Sources {
        location,
        dir,
        listing,
    };
    let name = asked.name.map_or_else(|| sources.name(), Ok)?;
    let program = commands::find(&sources, &Wishes::default()).ok().flatten();
    let program = program.filter(|all| all.main.obstacle.is_none());
    let next = if program.is_some() {
        ""
    } else {
        "set `command` in it, then "
    };
    let path = asked.path.join(PROJECT_FILE);
    let written = File::create_new(&path).and_then(|mut file| {
        file.write_all(template(&name, program).as_bytes())?;
        file.set_permissions(Permissions::from_mode(0o644))
    });
    let shown = path.display();
    written.map_err(|error| {
        CliError::local(
            format!("cannot write {shown}: {error}"),
            "check the directory's permissions",
        )
    })?;
    let sentence = format!("wrote {shown}; {next}run `quorate deploy`");
    output.print_result(&sentence, &json!({"name": name, "file": shown.to_string()}))
}

pub(super) fn template(name: &Name, found: Option<Commands>) -> String {
    let is_web = found
        .as_ref()
        .is_some_and(|all| all.main.speaks == Some(ExposeProtocol::Http));
    let off = if is_web { "" } else { "# " };
    // A command in this file would turn off the Procfile, and what is inferred for a server.
    let is_plain = |all: &Commands| {
        let has_more = all.release.is_some() || !all.others.is_empty();
        !has_more && !all.main.uses_launcher() && all.main.listens == Listens::No
    };
    let command = match found {
        Some(all) if is_plain(&all) => format!("command = {}", toml::Value::from(all.main.words)),
        Some(_) => "# The command comes from the project's Procfile or framework.".to_owned(),
        None => "# command = [\"python3\", \"main.py\"]".to_owned(),
    };
    format!(
        "# `quorate deploy` reads this file. It accepts every field of an agent's spec.\n\
         name = \"{name}\"\n{command}\n\n\
         # A deployment is complete when the health check passes.\n\
         # ports = [{DEFAULT_PORT}]\n\
         # health = {{ kind = \"tcp\", port = {DEFAULT_PORT} }}\n\n\
         # A stateless website keeps serving while no manager is reachable. Leave this out if a replica must never run twice.\n\
         {off}on_disconnect = \"at_least_once\"\n{OPTIONAL_KEYS}"
    )
}
