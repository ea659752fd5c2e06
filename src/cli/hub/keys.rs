//! `quorate key`.

use std::{
    path::{Path, PathBuf},
    str::FromStr,
};

use clap::{Args, Subcommand};
use serde_json::value::RawValue;

use super::subscribe::payload;
use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
    },
    client::{
        Condition, KeyFilter, Page,
        types::{KeyView, StateDetails},
    },
    containers::container::condition,
    model::{
        Name,
        hub::{Address, MAX_STATE_BYTES, StateOwner, TimerView},
        text::{escaped, escaped_text, sanitize},
    },
    output::{Row, age, aligned, bytes, moment, or_dash, print, print_raw, word},
    terminal::input,
};

/// The subcommands of `quorate key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// List the keys of a keyed agent
    #[command(visible_alias = "list")]
    Ls {
        /// Agent name
        agent: Name,
        /// Show only keys that start with this text
        #[arg(long, allow_hyphen_values = true)]
        prefix: Option<String>,
        /// Show only keys whose state is lost on all managers
        #[arg(long)]
        lost: bool,
        #[command(flatten)]
        listing: Listing,
    },
    /// Show the state, the timers and the waiting messages of a key or a replica
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get {
        /// AGENT@KEY, or AGENT/2 for the state of a replica
        address: OwnerAddress,
        /// Print only the state's JSON, in the form that `quorate key put` reads
        #[arg(long)]
        state: bool,
    },
    /// Replace the state of a key or a replica; the key is created if necessary
    Put(Put),
    /// Delete the state and the timers of a key or a replica; its waiting messages are kept
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// AGENT@KEY, or AGENT/2 for the state of a replica
        address: OwnerAddress,
        /// Fail unless the state is at this version
        #[arg(long, value_name = "VERSION")]
        if_version: Option<u64>,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// The arguments of `quorate key put`.
#[derive(Debug, Args)]
pub struct Put {
    /// AGENT@KEY, or AGENT/2 for the state of a replica
    pub(crate) address: OwnerAddress,
    /// File to read the JSON from; standard input if `-` or omitted
    #[arg(conflicts_with = "value")]
    file: Option<PathBuf>,
    /// JSON to store, instead of reading a file
    #[arg(long, allow_hyphen_values = true, value_name = "JSON")]
    value: Option<String>,
    /// Fail unless the state is at this version
    #[arg(long, value_name = "VERSION", conflicts_with = "create")]
    if_version: Option<u64>,
    /// Fail if the key already exists
    #[arg(long)]
    create: bool,
}

/// The address of a key or a replica.
#[derive(Debug, Clone)]
pub struct OwnerAddress(pub(crate) Name, StateOwner);

impl FromStr for OwnerAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse::<Address>().map_err(|why| why.to_string())? {
            Address::Key(agent, key) => Ok(Self(agent, StateOwner::Key(key))),
            Address::Replica(agent, ordinal) => Ok(Self(agent, StateOwner::Replica(ordinal))),
            _ => Err("use AGENT@KEY for a key, or AGENT/1 for the state of a replica".into()),
        }
    }
}

impl OwnerAddress {
    fn printable(&self) -> String {
        escaped(&self.1.address(&self.0).to_string()).into_owned()
    }
}

impl Row for KeyView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["KEY", "VERSION", "SIZE", "UPDATED", "TIMERS", "WAITING", "DEAD"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.key.to_string(),
            self.version.to_string(),
            if self.lost {
                "lost".into()
            } else {
                bytes(self.bytes)
            },
            age(self.updated_at),
            self.timers.to_string(),
            self.waiting.to_string(),
            self.dead_letters.to_string(),
        ]
    }
}

fn timer_cells(timer: &TimerView) -> Vec<String> {
    let every = timer.every_seconds.map(|seconds| format!("every {seconds}s"));
    let cron = timer.cron.as_ref().zip(timer.timezone.as_ref());
    let repeats = every.or(cron.map(|(cron, zone)| format!("{cron} ({zone})")));
    vec![
        timer.name.clone(),
        or_dash(timer.due.map(moment)),
        or_dash(repeats),
        word(&timer.missed),
    ]
}

fn table(head: &[&str], rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let head = head.iter().map(ToString::to_string).collect();
    format!("\n{}", aligned([head].into_iter().chain(rows)))
}

fn details(details: &StateDetails) -> String {
    let fields = [
        ("address", details.address.to_string()),
        ("version", details.version.to_string()),
        ("updated", moment(details.updated_at)),
        ("waiting", details.waiting.to_string()),
        ("dead letters", details.dead_letters.to_string()),
    ];
    let messages = details.messages.iter().map(|message| {
        let (number, from) = (message.number.to_string(), message.from.to_string());
        vec![
            number,
            from,
            word(&message.kind),
            age(message.at),
            sanitize(&payload(message), 60),
        ]
    });
    let state = match details.lost {
        true => "(the state is lost on all managers: replace or delete it)",
        false => details.state.get(),
    };
    aligned(fields.map(|(name, value)| vec![name.to_owned(), value]))
        + &table(
            &["TIMER", "DUE", "REPEATS", "MISSED"],
            details.timers.iter().map(timer_cells).collect(),
        )
        + &table(&["MESSAGE", "FROM", "KIND", "AGE", "PAYLOAD"], messages.collect())
        + &format!("\n{}\n", escaped_text(state))
}

pub(crate) async fn run(context: &Context, verb: KeyCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        KeyCommand::Ls {
            agent,
            prefix,
            lost,
            listing,
        } => {
            let filter = KeyFilter { prefix, lost };
            let fetch = async |page: &Page| client.keys(&agent, &filter, page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        KeyCommand::Get { address, state } => match client.state(&address.0, &address.1).await? {
            found if state && found.lost => Err(CliError::missing(format!(
                "the state of {} is lost on all managers: replace or delete it",
                address.printable()
            ))),
            found if state => print_raw(format!("{}\n", found.state.get()).as_bytes()),
            found if output.is_table() => print(details(&found).as_bytes()),
            found => output.value(&serde_json::to_value(&found).map_err(|why| {
                CliError::usage(
                    format!("cannot convert the state to this format: {why}"),
                    "use --state to print it as it is",
                )
            })?),
        },
        KeyCommand::Put(asked) => put(context, asked).await,
        KeyCommand::Rm {
            address,
            if_version,
            sure,
        } => {
            let name = address.printable();
            sure.warn(&format!(
                "The state and the timers of {name} will be deleted, and cannot be recovered."
            ))
            .await?;
            let changed = client
                .delete_state(&address.0, &address.1, condition(if_version))
                .await?;
            output.changed(
                &format!("the state and the timers of {name} were deleted"),
                &changed,
            )
        }
    }
}

async fn put(context: &Context, put: Put) -> Result<(), CliError> {
    // Room for a byte order mark and a final line break. The manager enforces the exact limit.
    let most = MAX_STATE_BYTES + 8;
    let json = match put.value {
        Some(value) => value.into_bytes(),
        None => input::bytes(put.file.as_deref().unwrap_or(Path::new("-")), most as u64)?,
    };
    if json.len() >= most {
        return Err(CliError::usage(
            "the state is larger than the limit of 1 MiB",
            "split it across keys",
        ));
    }
    let state: Box<RawValue> =
        serde_json::from_slice(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&json)).map_err(|why| {
            CliError::usage(
                format!("the state is not valid JSON: {why}"),
                "give one JSON value in UTF-8; a text needs double quotes",
            )
        })?;
    let expected = if put.create {
        Condition::Absent
    } else {
        condition(put.if_version)
    };
    let (OwnerAddress(agent, owner), name) = (&put.address, put.address.printable());
    let written = context.client.put_state(agent, owner, state, expected).await;
    let written = written.map_err(|error| CliError::of_put(error, put.create, &name))?;
    let sentence = format!("the state of {name} was written at version {}", written.version);
    context.output.print_result(&sentence, &written)
}
