//! The settings and the image policy that `quorate setup` gives a cluster.

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Args, ValueHint};

use crate::{
    CliError,
    client::{Client, Condition},
    config::validate_settings,
    containers::container::pair,
    model::{Grant, ImagePolicy, UploadPolicy},
    terminal::input,
};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The limit on containers for images, Dockerfiles and Compose files, on all machines together.
const MAX_IMAGE_CONTAINERS: u32 = 100;

/// The settings of the gateway's ports, in the order in which an invitation lists them.
pub(super) const GATEWAY_PORTS: [&str; 2] = ["gateway.listen", "gateway.http_listen"];

/// Settings that only a new cluster gets.
const INITIAL: [(&str, &str); 3] = [
    (crate::model::READMIT_SETTING, "auto"),
    ("adoption.enabled", "true"),
    ("gateway.listen", "[::]:7404"),
];

/// The options of `setup` that become cluster settings.
#[derive(Debug, Args)]
pub(super) struct SettingsOptions {
    /// Serve each exposed agent at https://NAME.DOMAIN on ports 80 and 443, with certificates from Let's Encrypt, whose
    /// subscriber agreement you thereby accept. DOMAIN and *.DOMAIN must point to the managers
    #[arg(long)]
    pub domain: Option<String>,
    /// Contact address for the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "domain")]
    email: Option<String>,
    /// Directory URL of another ACME server
    #[arg(long, value_name = "URL", requires = "domain")]
    acme: Option<String>,
    /// PEM file with the root certificate of that server's API, if the system does not trust it
    #[arg(long, value_name = "FILE", requires = "acme", value_hint = ValueHint::FilePath)]
    acme_ca: Option<PathBuf>,
    /// Request no certificates; the gateway then uses the cluster's own CA
    #[arg(long, requires = "domain", conflicts_with_all = ["acme", "email"])]
    no_acme: bool,
    /// Encrypt backups for this age public key, instead of for a new key that is printed once (repeatable)
    #[arg(long, value_name = "KEY")]
    backup_recipient: Vec<String>,
    /// Store any other cluster setting; see `quorate cluster settings` (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
}

impl SettingsOptions {
    /// The settings that the options ask for, validated.
    pub fn requested(&self) -> Result<BTreeMap<String, String>, CliError> {
        let mut settings = BTreeMap::new();
        let mut set = |key: &str, value: &str| drop(settings.insert(key.to_owned(), value.to_owned()));
        if let Some(domain) = &self.domain {
            set("gateway.domain", domain);
            set("gateway.url", &format!("https://{domain}"));
            set("gateway.listen", "[::]:443");
            set("gateway.http_listen", "[::]:80");
            if !self.no_acme {
                set("acme.directory", self.acme.as_deref().unwrap_or(LETS_ENCRYPT));
            }
        }
        if let Some(email) = &self.email {
            set("acme.email", email);
        }
        if let Some(file) = &self.acme_ca {
            set("acme.ca", &input::text(file, "a PEM certificate")?);
        }
        if !self.backup_recipient.is_empty() {
            set("backups.recipients", &self.backup_recipient.join(","));
        }
        for (key, value) in &self.set {
            set(key, value);
        }
        validate_settings(&with_initial(&settings))
            .map_err(|error| CliError::usage(error.to_string(), "correct the option; nothing was changed"))?;
        Ok(settings)
    }

    /// Stores the settings of `wanted` that differ.
    pub async fn store(&self, client: &Client, wanted: BTreeMap<String, String>) -> Result<(), CliError> {
        let stored = client.settings().await?;
        let differing = wanted
            .into_iter()
            .filter(|(key, value)| stored.values.get(key) != Some(value));
        let mut changes: BTreeMap<_, _> = differing.map(|(key, value)| (key, Some(value))).collect();
        if self.no_acme && stored.values.contains_key("acme.directory") {
            changes.insert("acme.directory".into(), None);
        }
        if !changes.is_empty() {
            client.change_settings(changes).await?;
        }
        Ok(())
    }
}

pub(super) fn with_initial(requested: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let initial = INITIAL.map(|(key, value)| (key.to_owned(), value.to_owned()));
    initial.into_iter().chain(requested.clone()).collect()
}

/// Allows all images, Dockerfiles and ordinary Compose files on every engine, unless the cluster has a policy. Host paths and
/// privileges, which amount to root on a worker, stay forbidden.
pub(super) async fn allow_images(client: &Client) -> Result<(), CliError> {
    if client.image_policy().await?.policy.is_none() {
        let policy = ImagePolicy {
            max: MAX_IMAGE_CONTAINERS,
            allow: vec!["*".into()],
            uploads: UploadPolicy::AsImageUser,
            grants: [Grant::ImageUser, Grant::Publish].into(),
            ..ImagePolicy::default()
        };
        client.set_image_policy(&policy, Condition::Any).await?;
    }
    Ok(())
}
