//! Configures and starts a machine's manager and runner, for `setup` and `join`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_runtime::interfaces::LocalAddress;
use toml::{Table, Value};

use super::{
    MachineOptions, checks,
    host::{self, Host, MachineRole, Record, Service, get, put},
    membership::Inquiry,
    ports::{self, PORTS},
    services::Services,
    step,
};
use crate::{
    CliError,
    client::Client,
    config::RunnerConfig,
    model::ManagerId,
    output::Output,
    security::{
        JoinToken, Trust,
        files::{self, Access},
    },
};

/// The label that a manager's invitation gives to the runner on its machine. The runner cannot claim it.
pub(super) const MANAGER_LABEL: &str = "manager";

/// The label in which such a runner names its machine's manager.
pub(super) const MANAGER_ID_LABEL: &str = "manager-id";

const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// Long enough for the default drain of an agent, and within the stop timeout of the unit.
const DRAIN_ON_STOP: &str = "130s";

/// A machine, and the configuration that it is going to have.
pub(super) struct Plan {
    pub host: Host,
    pub services: Services,
    pub name: String,
    pub docker: Option<PathBuf>,
    looks_for_docker: bool,
    /// `None` for a worker.
    manager: Option<Table>,
    runner: Table,
}

fn text(value: impl ToString) -> Option<Value> {
    Some(Value::String(value.to_string()))
}

fn list(values: &[String]) -> Option<Value> {
    Some(Value::Array(values.iter().cloned().map(Value::String).collect()))
}

impl Plan {
    /// Plans the runner. Values of an earlier run, or of the user, stay unless an option replaces them.
    pub async fn new(options: &MachineOptions) -> Result<Self, CliError> {
        let host = Host::new(options.prefix.as_deref())?;
        let services = Services::new(options.foreground).await?;
        let mut runner = host.own_values(Service::Runner)?;
        let own = |key: &str| get(&runner, key).and_then(Value::as_str).map(str::to_owned);
        let is_first = !host.has_identity(Service::Runner)?;
        let name = match (options.name.as_ref().map(ToString::to_string), own("machine")) {
            (Some(given), Some(kept)) if !is_first && is_with_suffix(&kept, &given) => kept,
            (given, kept) => given.or(kept).unwrap_or_else(|| RunnerConfig::default().name),
        };
        // A repeated command must not undo --no-docker.
        let has_looked = host.record()?.is_some_and(|record| record.looks_for_docker);
        let looks_for_docker = !options.no_docker && (is_first || has_looked);
        let found = Some(PathBuf::from(DOCKER_SOCKET)).filter(|socket| looks_for_docker && socket.exists());
        let docker = options.docker_socket.clone();
        let docker = docker.or(own("engine.socket").map(PathBuf::from)).or(found);
        let docker = docker.filter(|_| !options.no_docker);
        let docker = docker.map(|socket| std::path::absolute(&socket).unwrap_or(socket));
        if let Some(socket) = &docker {
            match checks::docker_runs(socket).await {
                // At a boot, the manager must start even if Docker does not.
                Err(_) if !is_first && options.foreground => {
                    step("warning: the Docker Engine does not respond")
                }
                checked => checked?,
            }
        }
        let drain = own("drain_on_stop").unwrap_or(DRAIN_ON_STOP.into());
        let data_dir = host.data_dir(Service::Runner)?;
        for (key, value) in [
            ("name", text(&name)),
            ("machine", text(&name)),
            ("data_dir", text(data_dir.display())),
            ("drain_on_stop", text(drain)),
            ("join_token", None),
            // The runner removes a token in its own directory once it has a session.
            ("join_token_file", text(data_dir.join("join.token").display())),
            (
                "engine.socket",
                docker.as_ref().and_then(|socket| text(socket.display())),
            ),
        ] {
            put(&mut runner, key, value);
        }
        Ok(Self {
            host,
            services,
            name,
            docker,
            looks_for_docker,
            manager: None,
            runner,
        })
    }

    /// The record of a machine that has not joined yet.
    pub fn record(&self, role: MachineRole) -> Record {
        Record {
            role,
            ca: None,
            restore: None,
            looks_for_docker: self.looks_for_docker,
            endpoints: Vec::new(),
        }
    }

    /// Plans a manager that joins through `join`, or that founds a cluster if that is empty. Checks its ports.
    pub async fn add_manager(
        &mut self,
        options: &MachineOptions,
        detected: Option<LocalAddress>,
        join: &[String],
    ) -> Result<(), CliError> {
        let mut values = self.host.own_values(Service::Manager)?;
        let is_new = !self.host.has_identity(Service::Manager)?;
        ports::configure(&mut values, options, detected, is_new)?;
        if !self.services.is_running(Service::Manager).await? {
            for (section, purpose) in PORTS {
                let (listen, remedy) = (ports::listen(&values, section), "choose other ports with --port");
                checks::port_is_free(listen.host(), listen.port(), purpose, remedy).await?;
            }
        }
        put(&mut values, "name", text(&self.name));
        put(
            &mut values,
            "data_dir",
            text(self.host.data_dir(Service::Manager)?.display()),
        );
        put(&mut values, "bootstrap", None);
        if !join.is_empty() {
            put(&mut values, "bootstrap.join", list(join));
            put(
                &mut values,
                "bootstrap.join_token_file",
                text(self.manager_token().display()),
            );
        }
        self.manager = Some(values);
        Ok(())
    }

    fn manager_token(&self) -> PathBuf {
        self.host.etc("manager.token")
    }

    /// The advertised address of one of the manager's ports.
    pub fn address(&self, section: &str) -> String {
        let address = self
            .manager
            .as_ref()
            .map(|values| ports::advertised(values, section).to_string());
        address.unwrap_or_default()
    }

    /// The address at which this machine reaches one of its manager's ports.
    pub fn local_address(&self, section: &str) -> String {
        let address = self
            .manager
            .as_ref()
            .map(|values| ports::local(values, section).to_string());
        address.unwrap_or_default()
    }

    /// Prints what a real run would do.
    pub fn describe(&mut self, sessions: &[String], more: &str, output: &Output) -> Result<(), CliError> {
        put(&mut self.runner, "managers", list(sessions));
        let planned = [
            (Service::Manager, self.manager.as_ref()),
            (Service::Runner, Some(&self.runner)),
        ];
        let (mut lines, mut files) = (String::new(), serde_json::Map::new());
        for (service, values) in planned {
            let Some(values) = values else { continue };
            let path = self.host.config_file(service).display().to_string();
            lines += &format!(
                "It would write {path}, and start the {}:\n\n{values}\n",
                service.name()
            );
            files.insert(path, values.to_string().into());
        }
        output.print_result(
            &format!("{lines}{more}The checks passed. Nothing was changed."),
            &serde_json::json!({"dry_run": true, "files": files}),
        )
    }

    /// Writes the manager's configuration, and returns whether it changed.
    pub fn configure_manager(&self) -> Result<bool, CliError> {
        let values = self.manager.clone().unwrap_or_default();
        let changed = self.host.write_config(Service::Manager, &values)?;
        host::make_parents(&self.host.data_dir(Service::Manager)?)?;
        let file = self.host.config_file(Service::Manager);
        if let Some((_, group)) = self.services.manager_owner() {
            host::share(&file, group)?;
        }
        Ok(changed)
    }

    /// Starts the manager, and waits until a quorum confirms it. Returns the CA certificate that it uses.
    pub async fn start_manager(&mut self, token: Option<&JoinToken>) -> Result<String, CliError> {
        let changed = self.configure_manager()?;
        let token_file = self.manager_token();
        if let Some(token) = token {
            host::write(&token_file, &token.to_string(), Access::Secret)?;
            if let Some(owner) = self.services.manager_owner() {
                host::give(&token_file, owner)?;
            }
        }
        let (api, peers) = (self.local_address("api"), self.address("peers"));
        step(&format!("starting the manager at {}", self.address("api")));
        self.services.start(&self.host, Service::Manager, changed).await?;
        let dir = self.host.data_dir(Service::Manager)?;
        let hint = match token {
            Some(_) => format!(
                "it may still be copying data; check that it and the other managers can connect to each other, at {peers} here"
            ),
            None => format!("check that this machine can connect to {api}, or pass another --address"),
        };
        let ready = async || probe(&api, &dir).await == Some(true);
        let started = self.services.wait(Service::Manager, &hint, ready).await;
        if started.is_err() && !self.host.has_identity(Service::Manager)? {
            self.services.disable(Service::Manager).await?;
        }
        if started.is_ok() || !self.host.has_identity(Service::Manager)? {
            host::remove(&token_file)?;
        }
        started?;
        local_ca(&dir).map_err(|error| host::file_error("read the CA in", &dir, &error))
    }

    /// Runs the services of a machine that is already a member in the foreground. It does not wait for a quorum, which may
    /// need other machines that are still starting.
    pub async fn resume(mut self, sessions: &[String]) -> Result<(), CliError> {
        let mut manager = None;
        if self.manager.is_some() {
            self.configure_manager()?;
            self.services.start(&self.host, Service::Manager, false).await?;
            manager = Some(self.host.manager_id()?);
        }
        self.configure_runner(sessions, manager)?;
        self.services.start(&self.host, Service::Runner, false).await?;
        self.services.supervise(&self.host).await
    }

    fn configure_runner(&mut self, sessions: &[String], manager: Option<ManagerId>) -> Result<(), CliError> {
        put(&mut self.runner, "managers", list(sessions));
        put(
            &mut self.runner,
            &format!("labels.{MANAGER_ID_LABEL}"),
            manager.and_then(text),
        );
        self.host.write_config(Service::Runner, &self.runner).map(drop)
    }

    /// Starts the runner, and waits until it has a session and its engine is connected. Returns its name in the cluster.
    pub async fn start_runner(
        &mut self,
        sessions: &[String],
        token: &JoinToken,
        manager: Option<ManagerId>,
    ) -> Result<String, CliError> {
        self.configure_runner(sessions, manager)?;
        let dir = self.host.data_dir(Service::Runner)?;
        host::make_parents(&dir)?;
        files::make_dir(&dir).map_err(|error| host::file_error("create", &dir, &error))?;
        let inquiry = Inquiry::new(&dir)?;
        let file = dir.join("join.token");
        host::write(&file, &token.to_string(), Access::Secret)?;
        step(&match &self.docker {
            Some(socket) => format!(
                "starting the runner, which offers the Docker Engine at {}",
                socket.display()
            ),
            None => {
                "starting the runner without Docker: images, Dockerfiles and Compose files cannot run here; to add it, \
                 repeat this command with `--docker-socket /var/run/docker.sock`"
                    .into()
            }
        });
        self.services.start(&self.host, Service::Runner, true).await?;
        let hint = format!("check that this machine can connect to {}", sessions.join(" or "));
        let started = self
            .services
            .wait(Service::Runner, &hint, async || !file.exists())
            .await;
        if started.is_err() && !self.host.has_identity(Service::Runner)? {
            self.services.disable(Service::Runner).await?;
            host::remove(&file)?;
        }
        started?;
        let name = inquiry.runner_name().await?;
        if name != self.name {
            step(&format!(
                "warning: the cluster calls this machine's runner `{name}`, because `{}` was taken or the runner had joined under another name",
                self.name
            ));
        }
        if is_with_suffix(&name, &self.name) {
            // Runners that report the same machine are cordoned and drained together.
            self.name.clone_from(&name);
            put(&mut self.runner, "name", text(&name));
            put(&mut self.runner, "machine", text(&name));
            self.configure_runner(sessions, manager)?;
            if let Some(values) = &mut self.manager {
                put(values, "name", text(&name));
                self.configure_manager()?;
            }
            inquiry.clear()?;
            self.services.start(&self.host, Service::Runner, true).await?;
            inquiry.runner_name().await?;
        }
        Ok(name)
    }
}

/// Whether `name` is what the cluster makes of `wanted` if that is taken. A long name is shortened first.
fn is_with_suffix(name: &str, wanted: &str) -> bool {
    name.rsplit_once('-').is_some_and(|(head, suffix)| {
        let is_same = head == wanted || name.len() == 59 && name != wanted && wanted.starts_with(head);
        is_same && suffix.len() >= 8 && suffix.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

/// The CA that has signed the certificate of the manager in `dir`.
fn local_ca(dir: &Path) -> Result<String, crate::security::SecurityError> {
    let chain = files::read(&dir.join("tls").join(crate::security::MANAGER_CERT_FILE))?;
    Ok(Trust::of_chain(&chain)?.pem().to_owned())
}

/// Whether a quorum confirms the manager with the data directory `dir`; `None` if that manager does not respond at `api`.
pub(super) async fn probe(api: &str, dir: &Path) -> Option<bool> {
    let builder = Client::builder().endpoint(format!("https://{api}"));
    let client = builder.ca_pem(local_ca(dir).ok()?).build().ok()?;
    let readiness = client.readiness(Duration::from_secs(3)).await.ok()?;
    Some(readiness.problem.is_none())
}
