//! Assembles the specs of a project's agents. Flags override earlier flags and updates, then the project file, then
//! what is inferred.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::{Draft, SOURCE_LABEL, command_line};
use crate::{
    model::ExposeProtocol,
    project::{
        directory::{Project, files::Listing},
        infer::{
            Program, Sources,
            commands::{self, Command, Commands, Listens, Wishes},
            no_program,
        },
        options::{Options, SpecFlags},
        python::PythonProject,
        spec::{
            Fields,
            overrides::Inputs,
            unset::{COMMAND_OPTION, DOCKERFILE_OPTION, NAME_OPTION, PORT_OPTION},
        },
    },
    terminal::error::CliError,
};

/// The port of a web application, unless the spec has one.
pub(crate) const DEFAULT_PORT: u16 = 8000;

/// How long a new replica must run to count as healthy. Without a health check, only this time reveals a crash at startup.
const SETTLE_SECONDS: u32 = 5;
const SETTLE_SECONDS_WITH_CHECK: u32 = 1;

/// The command-line options that override the specs, and the facts that the defaults depend on.
pub(crate) struct Overrides<'a> {
    pub options: Options<'a>,
    /// The repository or the directory of the project.
    pub source: Option<&'a str>,
}

/// The last value that the patches give for a field.
fn given<'a>(patches: &'a [Value], field: &str) -> Option<&'a Value> {
    let last = patches.iter().rev().find_map(|patch| patch.get(field));
    last.filter(|value| !value.is_null())
}

/// The names that the project's agents may have. An error is left for [`drafts`] to report.
pub(crate) fn names(project: &Project, options: Options<'_>) -> BTreeSet<String> {
    if let Some(name) = options.name {
        return BTreeSet::from([options.prefix.name(name)]);
    }
    let shared = project.spec.get("name");
    let entries = project
        .settings
        .agents
        .clone()
        .unwrap_or_else(|| vec![Map::new()]);
    let mut names = BTreeSet::new();
    for entry in entries {
        if let Some(name) = options.flags.name_over(entry.get("name").or(shared)) {
            names.insert(name);
            continue;
        }
        // A Dockerfile's project is named after its directory, and a bundle after the output of the build.
        for dir in project.code_dir().iter().chain([&project.location.root]) {
            let sources = Sources {
                location: &project.location,
                dir,
                listing: &Listing::default(),
            };
            names.extend(sources.name().ok().map(|name| options.prefix.name(&name)));
        }
    }
    names
}

/// The options that an agent remembers.
fn remembered(options: Options<'_>) -> impl Iterator<Item = (String, String)> {
    let file = options.dockerfile.map(|file| file.to_string_lossy().into_owned());
    let all = [
        (
            DOCKERFILE_OPTION,
            file.or(options.no_dockerfile.then(String::new)),
        ),
        (PORT_OPTION, options.port.map(|_| String::new())),
        (COMMAND_OPTION, options.has_command.then(String::new)),
    ];
    all.into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
}

/// The agents of a project, in the order of its file. They have no bundles yet.
pub(crate) fn drafts(
    project: &Project,
    sources: &Sources<'_>,
    python: Option<&PythonProject>,
    overrides: &Overrides<'_>,
) -> Result<Vec<Draft>, CliError> {
    let source = project.source.as_deref().unwrap_or("the command line");
    let documents = select(project, overrides, source)?;
    let (mut drafts, mut names) = (Vec::new(), BTreeSet::new());
    for own in documents {
        let called = own
            .get("name")
            .and_then(Value::as_str)
            .filter(|_| project.settings.agents.is_some());
        let called = called.map_or_else(|| source.to_owned(), |name| format!("agent {name} of {source}"));
        let mut fields = overrides.options.flags.read_over(own.into(), called)?;
        if project.settings.agents.is_some() {
            inherit(&mut fields, project.spec.clone(), overrides.options.flags, source)?;
        }
        let inferred_name = || {
            sources
                .name()
                .ok()
                .map(|name| overrides.options.prefix.name(&name))
        };
        if overrides.options.name.is_some() && fields.name().is_none() {
            fields
                .options
                .extend(inferred_name().map(|name| (NAME_OPTION.to_owned(), name)));
        }
        let name = overrides
            .options
            .name
            .map(|name| overrides.options.prefix.name(name));
        fields.patches.extend(name.map(|name| json!({"name": name})));
        fields
            .patches
            .extend(overrides.options.port.map(|port| json!({"ports": [port]})));
        fields.options.extend(remembered(overrides.options));
        let name = fields.name().map(str::to_owned).or_else(inferred_name);
        let mut existing = project.existing.iter().map(|spec| &**spec);
        let current = existing.find(|spec| Some(spec.name.as_str()) == name.as_deref());
        let inputs = fields.merge_overrides(current, overrides.options.unset);
        let assembly = Assembly {
            fields,
            checks_port: inputs.has_option(PORT_OPTION, current),
            inputs,
            sources,
            python,
            overrides,
        };
        let draft = assembly.draft(project.settings.processes.as_deref());
        let draft = draft.inspect_err(|_| sources.suggest_apply())?;
        if !names.insert(draft.spec.name.clone()) {
            let what = format!("agent {} is defined twice in {source}", draft.spec.name);
            return Err(CliError::usage(
                what,
                "give each entry of `agents` its own `name`",
            ));
        }
        drafts.push(draft);
    }
    Ok(drafts)
}

/// Puts the top-level fields under those of an entry of `agents`. The first patch of each is its document.
fn inherit(
    entry: &mut Fields,
    mut shared: Map<String, Value>,
    flags: &dyn SpecFlags,
    source: &str,
) -> Result<(), CliError> {
    let own = &mut entry.patches[0];
    let (sets_command, sets_args) = (own.get("command").is_some(), own.get("args").is_some());
    if sets_command {
        shared.remove("command");
    }
    if sets_command || sets_args {
        shared.remove("args");
    }
    let mut shared = flags.read_over(shared.into(), source.to_owned())?;
    // If the entry has `args`, the shared ones are now only the words after the program in `command`.
    if let Some(words) = shared.patches[0]["args"].as_array()
        && let Some(args) = own.get_mut("args").and_then(Value::as_array_mut)
    {
        args.splice(..0, words.iter().cloned());
    }
    entry.inherit(shared.patches.remove(0));
    Ok(())
}

/// The documents of the agents to deploy.
fn select(
    project: &Project,
    overrides: &Overrides<'_>,
    source: &str,
) -> Result<Vec<Map<String, Value>>, CliError> {
    let Some(mut agents) = project.settings.agents.clone() else {
        return Ok(vec![project.spec.clone()]);
    };
    if let Some(name) = overrides.options.name {
        let full = |name: &str| overrides.options.prefix.name(name);
        agents.retain(|agent| agent.get("name").and_then(Value::as_str).map(full) == Some(full(name)));
        if agents.is_empty() {
            let next = "with `agents`, --name selects one of them; omit it to deploy all";
            return Err(CliError::usage(format!("{source} has no agent {name}"), next));
        }
    }
    let options = overrides.options;
    if agents.len() > 1 && (options.port.is_some() || options.has_command || options.has_host) {
        let what =
            format!("{source} has several agents, but a command, a port or a host name applies to one");
        return Err(CliError::usage(what, "select the agent with --name"));
    }
    Ok(agents)
}

/// All that one agent's spec is made of.
struct Assembly<'a> {
    fields: Fields,
    inputs: Inputs,
    /// Whether `--port` was given, now or earlier.
    checks_port: bool,
    sources: &'a Sources<'a>,
    python: Option<&'a PythonProject>,
    overrides: &'a Overrides<'a>,
}

impl Assembly<'_> {
    fn given(&self, field: &str) -> Option<&Value> {
        given(&self.fields.patches, field)
    }

    /// As [`Self::given`], for a field inside another one.
    fn given_at(&self, pointer: &str) -> Option<&Value> {
        self.fields
            .patches
            .iter()
            .rev()
            .find_map(|patch| patch.pointer(pointer))
    }

    fn port(&self) -> Option<u16> {
        u16::try_from(self.given("ports")?[0].as_u64()?).ok()
    }

    fn protocol(&self) -> Option<ExposeProtocol> {
        self.given("expose")?;
        let named = self.given_at("/expose/protocol").cloned();
        Some(
            named
                .and_then(|name| serde_json::from_value(name).ok())
                .unwrap_or_default(),
        )
    }

    /// The replicas of an exposed application need no port, and so can share a container or a machine.
    fn needs_no_port(&self) -> bool {
        let takes_calls = self.protocol().is_some_and(|one| one != ExposeProtocol::Webhook);
        takes_calls && self.port().is_none() && self.given("image").is_none()
    }

    fn draft(&self, processes: Option<&[String]>) -> Result<Draft, CliError> {
        if self.given("bundles").is_some() {
            let what = "the spec sets `bundles`, which `quorate deploy` fills in";
            return Err(CliError::usage(what, "remove the field"));
        }
        self.fields.warn();
        if self.given("command").is_some() {
            return self.assemble(None);
        }
        let wishes = Wishes {
            protocol: self.protocol(),
            is_job: self.given("kind") == Some(&json!("job")),
            processes,
        };
        // The paths in a Procfile and that of the launcher are relative to the code's directory.
        let found = match self.given("working_dir") {
            Some(_) => self
                .sources
                .find_program()?
                .map(|program| self.command_of(program)),
            None => commands::find(self.sources, &wishes)?,
        };
        if found.is_none() && self.given("image").is_none() {
            return Err(no_program());
        }
        self.assemble(found)
    }

    fn command_of(&self, program: Program) -> Commands {
        let port = self.port().unwrap_or(DEFAULT_PORT);
        Commands::from(match program {
            Program::Asgi(_) if !self.needs_no_port() => Command {
                listens: Listens::On(port),
                ..Command::of(program.words(port))
            },
            _ => Command::of(program.words_for_socket()),
        })
    }

    /// The port in the spec, or else the one that a server needs.
    fn port_for(&self, listens: Listens) -> Option<u16> {
        let variable = self
            .given_at("/env/PORT")
            .and_then(|port| port.as_str()?.parse().ok());
        self.port().or(match listens {
            Listens::No => None,
            Listens::On(port) => Some(port),
            Listens::OnVariable | Listens::OnOption => {
                variable.or((!self.needs_no_port()).then_some(DEFAULT_PORT))
            }
        })
    }

    fn assemble(&self, commands: Option<Commands>) -> Result<Draft, CliError> {
        let main = commands.as_ref().map(|all| all.main.clone()).unwrap_or_default();
        self.check_uvicorn(&main)?;
        let (mut defaults, mut inferred) = (self.defaults(&main), Vec::new());
        if self.given("name").is_none() {
            let name = self.overrides.options.prefix.full_name(&self.sources.name()?)?;
            inferred.push(("name", name.to_string()));
            defaults["name"] = json!(name);
        }
        let port = self.port_for(main.listens);
        let words = main.words(port, self.given("args").is_some_and(|args| *args != json!([])));
        if let Some(program) = words.first() {
            inferred.push(("command", command_line(&words)));
            defaults["command"] = json!(program);
        } else if self.given("command").is_none() {
            inferred.push(("command", "none, so the image's entry point runs".to_owned()));
        }
        if let Some(port) = port {
            (defaults["ports"], defaults["env"]["PORT"]) = (json!([port]), port.to_string().into());
            let checks_port = self.checks_port || main.listens != Listens::No;
            // A check without a kind only tunes the inferred one.
            let is_given = self.given_at("/health").is_some_and(Value::is_null)
                || self.given_at("/health/kind").is_some();
            if checks_port && !is_given {
                inferred.push(("health check", format!("TCP port {port}")));
                defaults["health"] = json!({"kind": "tcp", "port": port});
            }
        }
        let settle = match defaults.get("health").or(self.given("health")) {
            Some(_) => SETTLE_SECONDS_WITH_CHECK,
            None => SETTLE_SECONDS,
        };
        defaults["update"] = json!({"settle_seconds": settle});
        let mut draft = Draft {
            spec: self.fields.spec(defaults)?,
            inputs: self.inputs.clone(),
            inferred,
            commands,
            generated: Vec::new(),
        };
        draft.spec.args.splice(..0, words.into_iter().skip(1));
        for (name, value) in draft.commands.iter().flat_map(|all| &all.env) {
            if !draft.sets_variable(name) {
                draft.spec.env.insert(name.clone(), value.clone());
                draft.inferred.push(("variable", name.clone()));
            }
        }
        draft.add_generated_secrets();
        draft.require(main.interpreter)?;
        Ok(draft)
    }

    fn defaults(&self, main: &Command) -> Value {
        let mut defaults = json!({"env": {}, "labels": {}});
        self.overrides.options.prefix.record_in(&mut defaults);
        if let Some(source) = self.overrides.source {
            defaults["labels"][SOURCE_LABEL] = source.into();
        }
        if self.python.is_some() || self.sources.has_python() {
            defaults["env"]["PYTHONUNBUFFERED"] = "1".into();
            if self.sources.has_src_layout() {
                defaults["env"]["PYTHONPATH"] = "src".into();
            }
        }
        if main.needs_affinity && self.protocol() == Some(ExposeProtocol::Http) {
            defaults["expose"] = json!({"affinity": "cookie"});
        }
        defaults
    }

    fn check_uvicorn(&self, main: &Command) -> Result<(), CliError> {
        let words = &main.words;
        let needs_it = words.first().is_some_and(|program| program == "uvicorn")
            || words
                .get(2)
                .is_some_and(|line| line.contains("QUORATE_LISTEN_HOST"))
            || main.uses_launcher() && words.get(2).is_some_and(|kind| kind == "asgi");
        // These bring uvicorn with them.
        let hints = ["uvicorn", "fastapi[standard", "fastapi[all", "mcp", "gradio"];
        let lacks_it = |python: &PythonProject| {
            !python.requires("uvicorn") && !hints.iter().any(|hint| self.sources.mentions(hint))
        };
        if needs_it && self.python.is_some_and(lacks_it) {
            return Err(CliError::usage(
                "the project has a web application, but does not depend on uvicorn, which would serve it",
                "add uvicorn to its dependencies, or give another command after `--`",
            ));
        }
        Ok(())
    }
}
