//! `quorate config`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;

use crate::{
    CliError, Context,
    args::{
        listing::{Labelled, Listing},
        names::{NamedKind, PrefixPolicy},
        removal::Removal,
    },
    client::{
        Client, Condition, ConfigEvent, ConfigRead, Page,
        types::{ConfigValue, ConfigView},
    },
    containers::container::condition,
    model::{MAX_CONFIG_BYTES, Name, Revision, text::escaped},
    output::{self, Output, Row, age, bytes as size},
    terminal::input,
};

/// The subcommands of `quorate config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Create or update a config, a named value that agents read
    Put(Put),
    /// Print a config's value byte for byte; on a terminal, control characters are escaped
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get {
        /// Config name
        name: Name,
        /// Read from one manager without a quorum; the result may be out of date
        #[arg(long)]
        stale: bool,
    },
    /// List configs
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Delete configs
    #[command(visible_aliases = ["remove", "delete"])]
    Rm(Removal),
    /// Print a config's latest value now and whenever it changes, until interrupted
    Watch {
        /// Config name
        name: Name,
    },
}

/// What to write, and when.
#[derive(Debug, Args)]
pub struct Put {
    /// Config name
    pub(crate) name: Name,
    /// File to read the value from; standard input if `-` or omitted
    #[arg(conflicts_with = "value")]
    file: Option<PathBuf>,
    /// Value to store, instead of reading a file
    #[arg(long, allow_hyphen_values = true)]
    value: Option<String>,
    /// Media type of the value, such as application/json
    #[arg(long, default_value = "text/plain; charset=utf-8")]
    content_type: String,
    /// Fail unless the config is at this version
    #[arg(long, value_name = "VERSION", conflicts_with = "create")]
    if_version: Option<Revision>,
    /// Fail if the config already exists
    #[arg(long)]
    create: bool,
    /// Store the value even if it is empty or only whitespace
    #[arg(long)]
    allow_empty: bool,
    /// Key that makes retries safe: repeated requests with the same key are applied once and get the same response
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
}

impl Row for ConfigView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NAME", "VERSION", "SIZE", "AGE"];
        if wide {
            head.extend(["CREATED", "CONTENT TYPE"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![
            self.name.to_string(),
            self.version.to_string(),
            size(self.size as u64),
            age(self.updated_at),
        ];
        if wide {
            cells.extend([self.created.to_string(), self.content_type.clone()]);
        }
        cells
    }
}

pub(crate) async fn run(context: &Context, verb: ConfigCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        ConfigCommand::Put(put) => write(client, output, put).await,
        ConfigCommand::Get { name, stale } => {
            let fresh = Page {
                consistency: stale.then(|| "stale".to_owned()),
                ..Page::default()
            };
            // The list of all would need a quorum.
            let name = if stale { name } else { whole(client, name).await? };
            get(output, &name, client.get_config(&name, &fresh).await?)
        }
        ConfigCommand::Ls(listing) => {
            listing
                .show(output, Labelled::Not, async |page: &Page| {
                    client.configs(page).await
                })
                .await
        }
        ConfigCommand::Rm(asked) => {
            let warning = async |name: &str| {
                let version = client.get_config(name, &Page::default()).await?.version;
                let goes = "It will be deleted, and its value cannot be recovered.";
                Ok(format!("Config {name} is at version {version}. {goes}"))
            };
            let remove = async |name: &str, expected| client.delete_config(name, expected).await;
            asked
                .run(context, NamedKind::Config, "was deleted", warning, remove)
                .await
        }
        ConfigCommand::Watch { name } => watch(client, output, &name).await,
    }
}

async fn whole(client: &Client, given: Name) -> Result<Name, CliError> {
    let whole = NamedKind::Config
        .whole(client, &given, PrefixPolicy::Tell)
        .await?;
    Ok(whole.parse().unwrap_or(given))
}

async fn write(client: &Client, output: &Output, put: Put) -> Result<(), CliError> {
    // One byte more than is allowed is enough to be told so.
    let most = MAX_CONFIG_BYTES as u64 + 1;
    let value = match (put.value, put.file) {
        (Some(value), _) => value.into_bytes(),
        (None, Some(path)) => input::bytes(&path, most)?,
        (None, None) => input::bytes(Path::new("-"), most)?,
    };
    // A new config replaces nothing.
    if !put.allow_empty && !put.create {
        input::require_value(&value, &format!("config {}", put.name), input::ALLOW_EMPTY)?;
    }
    let expected = if put.create {
        Condition::Absent
    } else {
        condition(put.if_version)
    };
    let key = put.idempotency_key.as_deref();
    let written = client
        .put_config(&put.name, &put.content_type, value, expected, key)
        .await
        .map_err(|error| CliError::of_put(error, put.create, &format!("config {}", put.name)))?;
    let did = if written.created { "created" } else { "written" };
    output.print_result(
        &format!("config {} was {did} at version {}", written.name, written.version),
        &written,
    )
}

fn get(output: &Output, name: &Name, config: ConfigRead) -> Result<(), CliError> {
    if output.is_table() {
        return output::print_raw(&config.value);
    }
    let text = std::str::from_utf8(&config.value).ok().map(str::to_owned);
    output.value(&ConfigValue {
        name: name.clone(),
        version: config.version,
        content_type: Some(config.content_type),
        value_base64: text
            .is_none()
            .then(|| data_encoding::BASE64.encode(&config.value)),
        value: text,
    })
}

async fn watch(client: &Client, output: &Output, name: &Name) -> Result<(), CliError> {
    let mut watch = client.watch_config(name).await?;
    loop {
        let (what, value) = match watch.next().await? {
            ConfigEvent::Put(value) => ("put", value),
            ConfigEvent::Deleted(value) => ("delete", value),
        };
        let goes_on = if output.is_table() {
            let shown = value.value.or(value.value_base64).unwrap_or_default();
            output::print_on(format!("{what} {} {}\n", value.version, escaped(&shown)).as_bytes())
        } else {
            // One line an event, for programs that read line by line.
            output.line(&json!({ "event": what, "config": value }))
        };
        if !goes_on? {
            return Ok(());
        }
    }
}
