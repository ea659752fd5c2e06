//! What an image's configuration adds to a spec, so that the agent runs as it would with `docker run`.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::build::damaged;
use crate::{
    archive::SavedImage,
    model::{
        AgentKind, AgentSpec, BlobId, ContainerSpec, EntryPoint, MAX_IMAGE_LAYERS, Mount, MountKind, Name,
        ProcessSignal, UploadedImage, sha256_of, text::escaped,
    },
    project::drafts::Draft,
    terminal::error::CliError,
};

/// The ports that are preferred among several exposed ones, in this order.
const HTTP_PORTS: [u16; 5] = [80, 8080, 8000, 3000, 5000];

/// An image's configuration, in the OCI format.
pub(crate) struct ImageConfig {
    json: Value,
    /// The SHA-256 of each layer, uncompressed.
    pub layers: Vec<BlobId>,
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn keys(object: &Value) -> impl Iterator<Item = &str> {
    let fields = object.as_object().into_iter().flatten();
    fields.map(|(key, _)| key.as_str())
}

fn port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

impl ImageConfig {
    pub(crate) fn of(image: &SavedImage) -> Result<Self, CliError> {
        let json = serde_json::from_slice(&image.config).map_err(|error| damaged(&error))?;
        Self::parse(json, image.layers.len())
    }

    pub(crate) fn parse(json: Value, count: usize) -> Result<Self, CliError> {
        if count > MAX_IMAGE_LAYERS {
            return Err(CliError::local(
                format!("the image has {count} layers, and the limit is {MAX_IMAGE_LAYERS}"),
                "combine some `RUN` and `COPY` instructions, or use a multi-stage build",
            ));
        }
        let layers: Vec<_> = texts(&json["rootfs"]["diff_ids"]).filter_map(sha256_of).collect();
        if layers.len() != count {
            return Err(damaged(&"its configuration does not list its layers"));
        }
        Ok(Self { json, layers })
    }

    fn variable(&self, name: &str) -> Option<&str> {
        let mut all = texts(&self.json["config"]["Env"]);
        all.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
    }

    /// The TCP port of `EXPOSE`. The last such instruction takes precedence, because earlier ones may be those of the base image.
    fn exposed_port(&self) -> Option<u16> {
        let exposed = keys(&self.json["config"]["ExposedPorts"]);
        let exposed: Vec<_> = exposed
            .filter_map(|key| port(key.strip_suffix("/tcp")?))
            .collect();
        let history = self.json["history"].as_array().into_iter().flatten();
        let mut instructions = history.filter_map(|step| step["created_by"].as_str()?.split_once("EXPOSE "));
        let last = instructions.next_back().map_or("", |(_, ports)| ports);
        let named: Vec<_> = last
            .split(|c: char| !c.is_ascii_digit())
            .filter_map(port)
            .collect();
        exposed.into_iter().min_by_key(|port| {
            let preference = HTTP_PORTS.iter().position(|known| known == port);
            (!named.contains(port), preference.unwrap_or(usize::MAX), *port)
        })
    }

    /// The port that the agent listens on, if the spec leaves that to the image.
    fn port_for(&self, spec: &AgentSpec) -> Option<u16> {
        let may_listen = match &spec.expose {
            Some(_) => spec.must_listen() && !spec.is_bridged(),
            // An agent with its own command may be a worker that shares the image of a server.
            None => spec.command.is_empty() && spec.kind == AgentKind::Service,
        };
        let variable = spec.env.get("PORT").map(String::as_str).or(self.variable("PORT"));
        let found = variable.and_then(port).or_else(|| self.exposed_port());
        found.filter(|_| may_listen && spec.ports.is_empty())
    }

    /// The `HEALTHCHECK`, in the form of a Compose service's `healthcheck`.
    pub(super) fn healthcheck(&self) -> Option<Value> {
        let check = self.json["config"].get("Healthcheck")?;
        let time = |key: &str| format!("{}ns", check[key].as_u64().unwrap_or(0));
        Some(json!({
            "test": check.get("Test")?,
            "interval": time("Interval"),
            "timeout": time("Timeout"),
            "start_period": time("StartPeriod"),
            "retries": check["Retries"],
        }))
    }

    pub(crate) fn entry_point(&self) -> EntryPoint {
        let words = |key: &str| texts(&self.json["config"][key]).map(str::to_owned).collect();
        EntryPoint {
            entrypoint: words("Entrypoint"),
            cmd: words("Cmd"),
        }
    }

    /// Gives a spec the image's name, working directory and stop signal.
    pub(crate) fn assign(&self, spec: &mut AgentSpec) -> Result<(), CliError> {
        let config = &self.json["config"];
        if spec.command.is_empty() && self.entry_point().command(&spec.args).is_empty() {
            return Err(CliError::usage(
                "the image has no `CMD` or `ENTRYPOINT`",
                "add one to the Dockerfile, or give the agent a command; with `deploy`, pass --dockerfile and put it after `--`",
            ));
        }
        spec.image = Some(UploadedImage::name_for(&spec.name));
        // Without this, the runner would give the agent a directory of its own.
        if matches!(config["WorkingDir"].as_str(), None | Some("" | "/")) {
            spec.working_dir.get_or_insert_with(|| "/".into());
        }
        // The signal was chosen for the image's own program.
        if spec.command.is_empty() && spec.stop_signal == ProcessSignal::default() {
            let name = config["StopSignal"]
                .as_str()
                .unwrap_or_default()
                .trim_start_matches("SIG");
            spec.stop_signal = serde_json::from_value(name.into()).unwrap_or_default();
        }
        Ok(())
    }

    /// As [`Self::assign`], and gives a draft the image's port and volumes.
    pub(crate) fn complete(&self, draft: &mut Draft) -> Result<(), CliError> {
        let spec = &mut draft.spec;
        self.assign(spec)?;
        if let Some(port) = self.port_for(spec) {
            spec.ports = vec![port];
            if self.variable("PORT").is_none() {
                spec.env.entry("PORT".into()).or_insert_with(|| port.to_string());
            }
            let hint = match spec.expose {
                Some(_) => "",
                None => " (pass `--expose http` to give it a URL)",
            };
            draft.inferred.push(("port", format!("{port}{hint}")));
        }
        self.keep_volumes(draft)
    }

    /// The paths of `VOLUME` that may hold data, and that a spec does not mount.
    pub(super) fn unmounted_volumes(&self, spec: &AgentSpec) -> Vec<&str> {
        let is_mounted = |path: &str| spec.container.as_ref().is_some_and(|one| one.has_mount_at(path));
        let all = keys(&self.json["config"]["Volumes"]);
        all.filter(|path| !Mount::is_disposable(path) && !is_mounted(path))
            .collect()
    }

    /// The destinations of `COPY` and `ADD`.
    fn copied_paths(&self) -> Vec<PathBuf> {
        let history = self.json["history"].as_array().into_iter().flatten();
        let (mut dir, mut paths) = (PathBuf::from("/"), Vec::new());
        for step in history.filter_map(|step| step["created_by"].as_str()) {
            // Each of Docker's two builders adds some text.
            let step = step
                .trim_start_matches("/bin/sh -c #(nop)")
                .trim_end_matches("# buildkit");
            let mut words = step.split_whitespace();
            match (words.next(), words.next_back()) {
                (Some("WORKDIR"), Some(path)) => dir.push(path),
                (Some("COPY" | "ADD"), Some(path)) => paths.push(dir.join(path)),
                _ => {}
            }
        }
        paths
    }

    /// Gives each `VOLUME` a volume that outlives the container, unless that would hide the files of the next build.
    fn keep_volumes(&self, draft: &mut Draft) -> Result<(), CliError> {
        let (spec, copied) = (&mut draft.spec, self.copied_paths());
        let project: Name = spec
            .name
            .replace('.', "_")
            .parse()
            .unwrap_or_else(|_| spec.name.clone());
        for path in self.unmounted_volumes(spec) {
            let mounting = |mount: &str| {
                format!(
                    r#"`container = {{ project = "{project}", mounts = [{{ {mount}, target = "{}" }}] }}`"#,
                    escaped(path)
                )
            };
            let named = mounting(r#"kind = "volume", source = "data""#);
            let mount = if copied.iter().any(|one| one.starts_with(path)) {
                // It starts with each build's files, and the runner lays the replica's changes over them.
                Mount::of(MountKind::Anonymous, "", path)
            } else if spec.replicas > 1 {
                return Err(CliError::usage(
                    format!(
                        "the replicas of agent {} would share the VOLUME {}",
                        spec.name,
                        escaped(path)
                    ),
                    format!(
                        "run one replica; or in quorate.toml, set {named} if they can share it, or {} if it need not be kept",
                        mounting(r#"kind = "tmpfs""#)
                    ),
                ));
            } else {
                draft.inferred.push(("volume", path.to_owned()));
                Mount::unnamed_volume(&spec.name, path)
            };
            let own = || Box::new(ContainerSpec::of_project(project.clone()));
            spec.container.get_or_insert_with(own).mounts.push(mount);
        }
        Ok(())
    }
}
