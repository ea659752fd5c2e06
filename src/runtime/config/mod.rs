//! Layered configuration: defaults < cluster settings < file < environment < flags.
//!
//! Guarantees:
//!
//! - An unknown key is an error in every layer. The error names the key's source and the closest known key. An invalid
//!   value is also reported with its source. All errors are reported together.
//! - The defaults are defined once, in code. A test checks that `config/*.toml` show the same values.
//! - The file, the environment and the flags are read once. Only the cluster's settings change while a manager runs.
//! - Secrets are redacted wherever a configuration is printed.
//!
//! [`Sources`] merges the layers into a [`Layered`] type: [`ManagerConfig`] or [`RunnerConfig`]. It does not parse the
//! command line or read the files that values refer to.

mod acme;
mod addresses;
mod backups;
mod cache;
mod check;
mod cluster;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gateway;
mod hub;
mod layers;
mod logs;
mod manager;
mod runner;
mod telemetry;
#[cfg(test)]
mod tests;
mod values;

pub use acme::AcmeConfig;
pub use addresses::{Port, advertised};
pub use backups::{BackupsConfig, S3Config, S3Url};
pub use cache::RedisConfig;
pub use cluster::{is_known_setting, is_secret_setting, scanned_networks, validate_settings};
pub use error::{ConfigError, Origin, Problem, Problems};
pub use gateway::GatewayConfig;
pub use hub::{HubConfig, TopicBackend, TopicsConfig};
pub use layers::LocalLayers;
pub use layers::{Layered, Sources};
pub use logs::{LogFormat, LogsConfig};
pub use manager::{
    AdoptionConfig, ApiConfig, BootstrapConfig, BootstrapPeer, DestinationsConfig, DiscoveryConfig,
    EnginesConfig, LivenessConfig, ManagerConfig, PortConfig, RaftConfig,
};
pub use runner::{
    AgentsConfig, CapacityConfig, ProbeConfig, RunnerConfig, RunnerEngineConfig, SeparationLevel,
};
pub use telemetry::TelemetryConfig;
pub use values::{Address, SecretString, Size, ValueError};

use crate::model::Name;

/// The longest name, in characters: see [`Name`].
const NAME_MAX: usize = 63;

/// The machine's name as the network may know it.
fn host_name() -> String {
    let name = nix::unistd::gethostname()
        .ok()
        .and_then(|name| name.into_string().ok());
    name.filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".to_owned())
}

/// The machine's name made into a valid one, or `fallback` where nothing is left of it.
fn machine_name(fallback: &str) -> String {
    let name = valid_name(&host_name());
    if name.is_empty() {
        fallback.to_owned()
    } else {
        name
    }
}

fn valid_name(text: &str) -> String {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '-');
    let edge = |c: char| !c.is_ascii_alphanumeric();
    let name: String = text
        .to_lowercase()
        .chars()
        .map(|c| if inner(c) { c } else { '-' })
        .collect();
    // ASCII by now, so any index is a character's border; cut first, for the cut may bare an edge.
    let name = name.trim_start_matches(edge);
    name[..name.len().min(NAME_MAX)].trim_end_matches(edge).to_owned()
}

fn check_name(name: &str, problems: &mut Problems) {
    if let Err(error) = name.parse::<Name>() {
        problems.require(false, "name", format!("is invalid: {error}"));
    }
}
