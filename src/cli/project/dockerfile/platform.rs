//! Chooses the platform of a build, and rejects an image that the cluster cannot run.
//!
//! `cluster` is the architecture that images must have, if the cluster reports it.

use std::{env, process::Stdio};

use serde_json::Value;
use tokio::process::Command;

use crate::{archive::SavedImage, model::text::escaped, terminal::error::CliError};

/// Docker's default for `--platform`.
const VARIABLE: &str = "DOCKER_DEFAULT_PLATFORM";

/// Whether a platform such as `linux/arm64/v8` has this architecture.
fn has_architecture(platform: &str, architecture: &str) -> bool {
    platform.to_ascii_lowercase().split('/').any(|part| match part {
        "x86_64" | "x86-64" => architecture == "amd64",
        "aarch64" => architecture == "arm64",
        _ => architecture == part,
    })
}

/// The value of `--platform`, or `None` if Docker's default applies.
pub(super) async fn choose(requested: Option<&str>, cluster: Option<&str>) -> Option<String> {
    match (requested, cluster) {
        // Compose files often name the platform of another deployment. Only the cluster's can run.
        (Some(requested), Some(cluster)) if !has_architecture(requested, cluster) => eprintln!(
            "warning: `platform: {}` is ignored, because the cluster runs {} images",
            escaped(requested),
            escaped(cluster)
        ),
        (Some(requested), _) => return Some(requested.to_owned()),
        (None, _) => {}
    }
    let cluster = cluster.filter(|_| env::var_os(VARIABLE).is_none_or(|value| value.is_empty()))?;
    // The builder may be another machine. A native build gets no flag, so that it shares the cache of the user's own builds.
    let mut version = Command::new("docker");
    version.args(["version", "--format", "{{.Server.Arch}}"]);
    let output = version
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .ok()?;
    let is_foreign = !has_architecture(String::from_utf8_lossy(&output.stdout).trim(), cluster);
    (output.status.success() && is_foreign).then(|| format!("linux/{cluster}"))
}

/// Checks the result too, because the variable or a `FROM --platform` can select another architecture.
pub(super) fn check(image: &SavedImage, cluster: Option<&str>) -> Result<(), CliError> {
    let config: Value = serde_json::from_slice(&image.config).unwrap_or_default();
    match (config["architecture"].as_str(), cluster) {
        (Some(built), Some(cluster)) if !built.is_empty() && built != cluster => {
            let (built, cluster) = (escaped(built), escaped(cluster));
            Err(CliError::local(
                format!(
                    "the image was built for {built}, but the cluster runs {cluster} images; nothing was uploaded"
                ),
                format!(
                    "set {VARIABLE}=linux/{cluster}, and check that the last `FROM` names an image for that platform"
                ),
            ))
        }
        _ => Ok(()),
    }
}
