//! Arguments of `quorate manager` and `quorate runner`: the last layer of their configuration.
//!
//! Any key can be set by `--set`; the commonest have a flag of their own, which counts after it.

use std::{ffi::OsString, path::Path};

use clap::{Args, ValueHint};

use crate::config::Sources;

/// What both processes take.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// Configuration file, in TOML
    #[arg(short, long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    config: Option<OsString>,
    /// Set any configuration key, overriding the file and the environment (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the effective configuration as TOML and exit
    #[arg(long)]
    pub(super) print_config: bool,
    /// Directory in which this process stores its data
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    data_dir: Option<OsString>,
    /// Name of this manager, or of this runner's container
    #[arg(long)]
    name: Option<String>,
    /// File that contains the token for joining the cluster
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    join_token_file: Option<OsString>,
    /// Exit when the parent process, which must have this PID, exits
    #[arg(long, value_name = "PID", hide = true)]
    pub(super) die_with: Option<u32>,
}

/// A file, this process's environment, and keys that are set.
pub(super) fn sources(file: Option<&Path>, set: &[String]) -> Sources {
    Sources::default()
        .file(file.filter(|file| !file.as_os_str().is_empty()))
        .env(std::env::vars_os().filter_map(|(key, value)| {
            // What is not Unicode is none of ours.
            Some((key.into_string().ok()?, value.into_string().ok()?))
        }))
        .set(set.iter().map(String::as_str))
}

impl Settings {
    fn sources(&self) -> Sources {
        sources(self.config.as_ref().map(Path::new), &self.set)
            .flag("--data-dir", "data_dir", text(&self.data_dir))
            .flag("--name", "name", self.name.as_ref())
    }
}

/// `quorate manager`.
#[derive(Debug, Clone, Args)]
pub struct ManagerArgs {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Address to listen on for API clients; port 7400 by default
    #[arg(long, value_name = "HOST:PORT")]
    api_listen: Option<String>,
    /// Address to listen on for other managers; port 7401 by default
    #[arg(long, value_name = "HOST:PORT")]
    peers_listen: Option<String>,
    /// Address to listen on for runners and joining managers (the session address); port 7402 by default
    #[arg(long, value_name = "HOST:PORT")]
    sessions_listen: Option<String>,
    /// Bootstrap a new cluster from this directory (CA and initial tokens), created by `quorate cluster init`
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    bundle: Option<OsString>,
    /// Join an existing cluster through a manager's session address (its --sessions-listen port, 7402 by default);
    /// several comma-separated addresses are tried in turn
    #[arg(long, value_name = "HOST:PORT")]
    join: Option<String>,
}

impl ManagerArgs {
    pub(super) fn sources(&self) -> Sources {
        let token = text(&self.settings.join_token_file);
        self.settings
            .sources()
            .flag("--api-listen", "api.listen", self.api_listen.as_ref())
            .flag("--peers-listen", "peers.listen", self.peers_listen.as_ref())
            .flag(
                "--sessions-listen",
                "sessions.listen",
                self.sessions_listen.as_ref(),
            )
            .flag("--bundle", "bootstrap.dir", text(&self.bundle))
            .flag("--join", "bootstrap.join", self.join.as_ref())
            .flag("--join-token-file", "bootstrap.join_token_file", token)
    }
}

/// `quorate runner`.
#[derive(Debug, Clone, Args)]
pub struct RunnerArgs {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Comma-separated session addresses of the managers (their --sessions-listen ports, 7402 by default)
    #[arg(long, value_name = "HOST:PORT", alias = "join")]
    managers: Option<String>,
    /// Name of the machine that hosts this container [default: the start of the kernel's boot id]
    #[arg(long, value_name = "NAME")]
    machine: Option<String>,
}

impl RunnerArgs {
    pub(super) fn sources(&self) -> Sources {
        let token = text(&self.settings.join_token_file);
        self.settings
            .sources()
            .flag("--managers", "managers", self.managers.as_ref())
            .flag("--machine", "machine", self.machine.as_ref())
            .flag("--join-token-file", "join_token_file", token)
    }
}

/// A path as configuration holds it.
fn text(path: &Option<OsString>) -> Option<String> {
    path.as_ref().map(|path| path.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::Parser;

    use super::*;
    use crate::config::{ManagerConfig, RunnerConfig};

    #[derive(Debug, Parser)]
    enum Line {
        Manager(ManagerArgs),
        Runner(RunnerArgs),
    }

    fn parse(line: &str) -> Line {
        Line::try_parse_from(format!("quorate {line}").split(' ')).unwrap()
    }

    #[test]
    fn flags_of_their_own_count_after_set() {
        let Line::Manager(args) = parse(
            "manager --set api.listen=127.0.0.1:1 --set raft.heartbeat=50ms --api-listen 127.0.0.1:2 \
             --join a:1,b:2 --join-token-file t --data-dir d",
        ) else {
            panic!("a manager's arguments");
        };
        let config: ManagerConfig = args.sources().load().unwrap();
        assert_eq!(config.api.listen.to_string(), "127.0.0.1:2");
        assert_eq!(config.raft.heartbeat.as_millis(), 50);
        assert_eq!(config.bootstrap.join.len(), 2);
        assert_eq!(config.bootstrap.join_token_file, Some("t".into()));
        assert_eq!(config.data_dir, PathBuf::from("d"));
    }

    #[test]
    fn a_runner_takes_several_managers() {
        let Line::Runner(args) = parse("runner --managers a:1,b:2 --name w --join-token-file t") else {
            panic!("a runner's arguments");
        };
        let config: RunnerConfig = args.sources().load().unwrap();
        let managers: Vec<_> = config.managers.iter().map(ToString::to_string).collect();
        assert_eq!(managers, ["a:1", "b:2"]);
        assert_eq!(
            (config.name.as_str(), config.join_token_file),
            ("w", Some("t".into()))
        );
    }

    #[test]
    fn an_empty_option_counts_as_not_given() {
        let words = [
            "quorate",
            "manager",
            "--config",
            "",
            "--data-dir",
            "",
            "--name=",
            "--join",
            "",
            "--bundle",
            "",
        ];
        let Line::Manager(args) = Line::try_parse_from(words).unwrap() else {
            panic!("a manager's arguments");
        };
        let defaults = ManagerConfig::default();
        let config: ManagerConfig = args.sources().load().unwrap();
        assert_eq!(
            (config.data_dir, config.bootstrap),
            (defaults.data_dir, defaults.bootstrap)
        );
    }

    #[test]
    fn a_wrong_value_is_told_with_its_flag() {
        let Line::Manager(args) = parse("manager --api-listen nowhere") else {
            panic!("a manager's arguments");
        };
        let error = args.sources().load::<ManagerConfig>().unwrap_err().to_string();
        assert!(
            error.contains("--api-listen") && error.contains("api.listen"),
            "{error}"
        );
    }
}
