//! Starts, watches and stops a machine's manager and runner: as systemd services, or as children of this process.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    time::sleep,
};

use super::{
    host::{self, Host, Service},
    step,
};
use crate::{CliError, interrupt::Interrupts, security::files::Access};

const POLL: Duration = Duration::from_millis(200);

/// How long a service may take to become ready. A manager that joins first copies the cluster's data.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// When a slow start is explained.
const HINT_AFTER: Duration = Duration::from_secs(15);

const RESTART_DELAY: Duration = Duration::from_secs(2);

/// The exit codes after which a restart cannot help, as in the units.
const FINAL_CODES: [i32; 3] = [0, 2, 76];

pub(super) enum Services {
    Systemd,
    /// The children, in the order in which they were started.
    Foreground(Vec<(Service, Child)>),
}

fn unit(service: Service) -> String {
    format!("quorate-{}.service", service.name())
}

/// Runs a program, and returns its standard output or its error message.
async fn output(program: &str, args: &[&str]) -> Result<String, String> {
    let output = Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .output()
        .await;
    let output = output.map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(text(&output.stderr)),
    }
}

async fn systemctl(args: &[&str]) -> Result<String, CliError> {
    output("systemctl", args).await.map_err(|why| {
        CliError::local(
            format!("`systemctl {}` failed: {why}", args.join(" ")),
            "fix that, and run the command again",
        )
    })
}

async fn property(service: Service, name: &str) -> Result<String, CliError> {
    systemctl(&["show", "--value", "--property", name, &unit(service)]).await
}

fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

pub(super) async fn has_unit(service: Service) -> Result<bool, CliError> {
    Ok(has_systemd() && property(service, "LoadState").await? == "loaded")
}

/// Installs the Debian package's exception for `needrestart`, for units that came from the tarball.
fn exempt_from_needrestart() -> Result<(), CliError> {
    let dir = Path::new("/etc/needrestart/conf.d");
    let file = dir.join("quorate.conf");
    if !dir.is_dir() || file.exists() {
        return Ok(());
    }
    host::write(
        &file,
        include_str!("../../../../config/packaging/needrestart.conf"),
        Access::Public,
    )
}

fn spawn(host: &Host, service: Service) -> Result<Child, CliError> {
    let child = std::env::current_exe().and_then(|program| {
        let mut command = Command::new(program);
        // Agents inherit the runner's environment, and must not get the credentials of a restore.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"AWS_"))
        {
            command.env_remove(name);
        }
        command
            .args([service.name(), "--die-with", &std::process::id().to_string(), "--config"])
            .arg(host.config_file(service))
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            // This process passes Ctrl-C on, so that the runner stops before its manager.
            .process_group(0)
            .spawn()
    });
    child.map_err(|error| {
        CliError::local(
            format!("cannot start the {}: {error}", service.name()),
            "fix that, and run the command again",
        )
    })
}

fn signal(child: &Child, signal: Signal) {
    if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
        // It may have just exited.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

impl Services {
    /// Checks that the services can be run in the requested way.
    pub async fn new(foreground: bool) -> Result<Self, CliError> {
        if foreground {
            return Ok(Self::Foreground(Vec::new()));
        }
        if !has_systemd() {
            return Err(CliError::usage(
                "this machine does not run systemd",
                "add --foreground, and run the command under a supervisor that restarts it",
            ));
        }
        for service in [Service::Manager, Service::Runner] {
            if !has_unit(service).await? || host::manager_user().is_none() {
                return Err(CliError::usage(
                    format!(
                        "the systemd unit {} or the user `quorate` is not installed",
                        unit(service)
                    ),
                    "install the Debian package, or the units from the tarball and a system user `quorate`; or add --foreground",
                ));
            }
        }
        Ok(Self::Systemd)
    }

    /// The user and the group of the manager, if they are not those of this process.
    pub fn manager_owner(&self) -> Option<(u32, u32)> {
        matches!(self, Self::Systemd).then(host::manager_user).flatten()
    }

    pub async fn is_running(&self, service: Service) -> Result<bool, CliError> {
        Ok(matches!(self, Self::Systemd) && property(service, "ActiveState").await? == "active")
    }

    /// Starts a service, now and at each boot. With `reload`, one that runs reads its configuration again.
    pub async fn start(&mut self, host: &Host, service: Service, reload: bool) -> Result<(), CliError> {
        let was_running = self.is_running(service).await?;
        if let Self::Foreground(children) = self {
            match children.iter().find(|(one, _)| *one == service) {
                Some((Service::Runner, child)) if reload => signal(child, Signal::SIGUSR2),
                Some(_) => {}
                None => children.push((service, spawn(host, service)?)),
            }
            return Ok(());
        }
        exempt_from_needrestart()?;
        systemctl(&["enable", &unit(service)]).await?;
        // A runner keeps its agents through a reload. `restart` also ends the delay of a unit that keeps failing.
        match (was_running, reload) {
            (true, false) => Ok(()),
            (true, true) => systemctl(&["reload-or-restart", &unit(service)]).await.map(drop),
            (false, _) => systemctl(&["restart", &unit(service)]).await.map(drop),
        }
    }

    /// Stops a service, and keeps it from starting at boot.
    pub async fn disable(&mut self, service: Service) -> Result<(), CliError> {
        let Self::Foreground(children) = self else {
            return systemctl(&["disable", "--now", &unit(service)]).await.map(drop);
        };
        for (_, child) in children.iter_mut().filter(|(one, _)| *one == service) {
            signal(child, Signal::SIGINT);
            let _ = child.wait().await;
        }
        children.retain(|(one, _)| *one != service);
        Ok(())
    }

    /// Describes the failure of a service that is no longer running.
    async fn failure(&mut self, service: Service) -> Result<Option<String>, CliError> {
        if let Self::Foreground(children) = self {
            let child = children.iter_mut().find(|(one, _)| *one == service);
            let status = child.and_then(|(_, child)| child.try_wait().ok().flatten());
            return Ok(status.map(|status| format!("{status}; its log is above")));
        }
        if self.is_running(service).await? {
            return Ok(None);
        }
        let filter = format!("_SYSTEMD_UNIT={}", unit(service));
        // The journal receives the last lines a moment after the exit.
        sleep(POLL).await;
        let log = output("journalctl", &["--output=cat", "--lines=3", &filter]).await;
        Ok(Some(format!("its log ends with:\n{}", log.unwrap_or_default())))
    }

    /// Waits until `is_ready`, or until the service fails. `hint` says what to check if it takes long.
    pub async fn wait(
        &mut self,
        service: Service,
        hint: &str,
        is_ready: impl AsyncFn() -> bool,
    ) -> Result<(), CliError> {
        let (name, started, mut has_hinted) = (service.name(), Instant::now(), false);
        let log = match self {
            Self::Systemd => format!("`journalctl -u quorate-{name}` shows its log"),
            Self::Foreground(_) => "its log is above".to_owned(),
        };
        while !is_ready().await {
            if let Some(failure) = self.failure(service).await? {
                return Err(CliError::local(
                    format!("the {name} has exited: {failure}"),
                    "fix the cause, and run the command again; if the token was rejected, get a new one with `quorate invite`; \
                     if this machine was removed from the cluster, first run `sudo quorate leave --local`",
                ));
            }
            if started.elapsed() > START_TIMEOUT {
                return Err(CliError::local(
                    format!("the {name} is not ready after {START_TIMEOUT:?}; {log}"),
                    format!("{hint}; then run the command again"),
                ));
            }
            if started.elapsed() > HINT_AFTER && !std::mem::replace(&mut has_hinted, true) {
                step(&format!("still waiting for the {name}: {hint}; {log}"));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// In the foreground, restarts children that fail until a signal arrives, and then stops them. Otherwise returns at once.
    pub async fn supervise(self, host: &Host) -> Result<(), CliError> {
        let Self::Foreground(mut children) = self else {
            return Ok(());
        };
        let mut interrupts = Interrupts::catch().map_err(|error| {
            CliError::local(format!("cannot catch signals: {error}"), "run the command again")
        })?;
        step("running in the foreground; press Ctrl-C to stop");
        let result = loop {
            tokio::select! {
                _ = interrupts.next() => break Ok(()),
                () = sleep(RESTART_DELAY) => {}
            }
            if let Err(error) = restart_failed(host, &mut children) {
                break Err(error);
            }
        };
        for (service, mut child) in children.into_iter().rev() {
            step(&format!(
                "stopping the {}; press Ctrl-C to stop it at once",
                service.name()
            ));
            signal(&child, Signal::SIGTERM);
            loop {
                tokio::select! {
                    _ = child.wait() => break,
                    _ = interrupts.next() => signal(&child, Signal::SIGTERM),
                }
            }
        }
        result
    }
}

fn restart_failed(host: &Host, children: &mut [(Service, Child)]) -> Result<(), CliError> {
    for (service, child) in children {
        let Ok(Some(status)) = child.try_wait() else {
            continue;
        };
        let name = service.name();
        if status.code().is_some_and(|code| FINAL_CODES.contains(&code)) {
            return Err(CliError::local(
                format!("the {name} has exited: {status}"),
                "its log is above",
            ));
        }
        step(&format!("the {name} has exited ({status}); restarting it"));
        *child = spawn(host, *service)?;
    }
    Ok(())
}
