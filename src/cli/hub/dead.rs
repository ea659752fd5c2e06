//! `quorate hub dead-letters`.

use std::collections::BTreeSet;

use clap::{ArgGroup, Args, Subcommand};
use serde::{Serialize, Serializer};
use serde_json::json;

use super::subscribe::{as_value, payload, trace_id};
use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
    },
    client::{
        Page, originals,
        types::{DeadLetterView, DeadLettersRequest, List},
    },
    model::{
        Name,
        hub::MessageView,
        text::{escaped_text, sanitize},
    },
    output::{Row, age, aligned, bytes, moment, or_dash, print, word},
};

/// Characters of a payload that a wide table shows.
const GLIMPSE: usize = 40;

/// The subcommands of `quorate hub dead-letters`.
#[derive(Debug, Subcommand)]
pub enum DeadLetterCommand {
    /// List dead letters (undeliverable messages), oldest first
    #[command(visible_alias = "list")]
    Ls {
        /// Show only the dead letters of this agent or inbox
        name: Option<Name>,
        #[command(flatten)]
        listing: Listing,
    },
    /// Show a dead letter (undeliverable message) and its payload
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get {
        /// Dead letter number, as shown by `quorate hub dead-letters ls`
        number: u64,
    },
    /// Return dead letters (undeliverable messages) to their mailboxes for redelivery
    Resend(DeadLetterArgs),
    /// Delete dead letters (undeliverable messages) permanently
    #[command(visible_aliases = ["rm", "remove", "delete"])]
    Purge {
        #[command(flatten)]
        which: DeadLetterArgs,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// The arguments that select dead letters.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("chosen").required(true).args(["numbers", "all"])))]
pub struct DeadLetterArgs {
    /// Dead letter numbers, as shown by `quorate hub dead-letters ls`
    #[arg(value_name = "NUMBER")]
    pub(crate) numbers: Vec<u64>,
    /// Select all current dead letters
    #[arg(long)]
    pub(crate) all: bool,
    /// With --all, select only the dead letters of this agent or inbox
    #[arg(long, conflicts_with = "numbers")]
    pub(crate) name: Option<Name>,
}

impl DeadLetterArgs {
    /// How many different numbers were given.
    fn named(&self) -> u64 {
        BTreeSet::from_iter(&self.numbers).len() as u64
    }
}

impl From<DeadLetterArgs> for DeadLettersRequest {
    fn from(DeadLetterArgs { numbers, all, name }: DeadLetterArgs) -> Self {
        Self { numbers, all, name }
    }
}

/// A dead letter that any format can show: only JSON could show a payload of JSON as it came.
struct Shown(DeadLetterView);

impl Serialize for Shown {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let message = MessageView {
            json: None,
            ..self.0.message.clone()
        };
        let mut value = json!(DeadLetterView {
            message,
            ..self.0.clone()
        });
        value["message"] = as_value(&self.0.message);
        originals::of(&value).unwrap_or(value).serialize(to)
    }
}

impl Row for Shown {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NUMBER", "MAILBOX", "FROM", "REASON", "ATTEMPTS", "AGE", "DETAIL"];
        head.extend(["ID", "TO", "SIZE", "PAYLOAD"].into_iter().filter(|_| wide));
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let (dead, message) = (&self.0, &self.0.message);
        let mut cells = vec![
            dead.number.to_string(),
            message
                .to
                .key()
                .map_or(&dead.mailbox, |_| &message.to)
                .to_string(),
            message.from.to_string(),
            word(&dead.reason),
            dead.attempts.to_string(),
            age(dead.died_at),
            or_dash(Some(&dead.detail).filter(|detail| !detail.is_empty())),
        ];
        if wide {
            let glimpse = sanitize(&payload(message), GLIMPSE);
            cells.extend([
                message.id.to_string(),
                message.to.to_string(),
                bytes(message.bytes),
                glimpse,
            ]);
        }
        cells
    }
}

/// A line for each field, and the payload last.
fn details(dead: &DeadLetterView) -> String {
    let message = &dead.message;
    let fields = [
        ("number", dead.number.to_string()),
        ("mailbox", dead.mailbox.to_string()),
        ("reason", word(&dead.reason)),
        (
            "detail",
            or_dash(Some(&dead.detail).filter(|detail| !detail.is_empty())),
        ),
        ("attempts", dead.attempts.to_string()),
        ("died", moment(dead.died_at)),
        ("sent", moment(message.at)),
        ("id", message.id.to_string()),
        ("from", message.from.to_string()),
        ("to", message.to.to_string()),
        ("trace", or_dash(trace_id(message))),
    ];
    let headers = message
        .headers
        .iter()
        .map(|(name, value)| ("header", format!("{name}={value}")));
    let rows = fields
        .into_iter()
        .chain(headers)
        .map(|(name, value)| vec![name.to_owned(), value]);
    if dead.payload_lost {
        return aligned(rows)
            + &match message.bytes {
                0 => "\n(the payload was not stored)\n".to_owned(),
                size => format!("\n(the payload of {} is lost)\n", bytes(size)),
            };
    }
    // In the table it would make each line as long as itself.
    aligned(rows) + &format!("\n{}\n", escaped_text(&payload(message)))
}

pub(super) async fn run(context: &Context, verb: DeadLetterCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        DeadLetterCommand::Ls { name, listing } => {
            let fetch = async |page: &Page| {
                let List {
                    items,
                    next,
                    revision,
                } = client.dead_letters(name.as_ref(), page).await?;
                let items = items.into_iter().map(Shown).collect();
                Ok(List {
                    items,
                    next,
                    revision,
                })
            };
            listing.show(output, Labelled::Not, fetch).await
        }
        DeadLetterCommand::Get { number } => match client.dead_letter(number).await? {
            dead if output.is_table() => print(details(&dead).as_bytes()),
            dead => output.one(&Shown(dead)),
        },
        DeadLetterCommand::Resend(which) => {
            let named = which.named();
            let done = client.resend_dead_letters(&which.into()).await?;
            output.print_result(&format!("dead letters resent: {}", done.count), &done)?;
            expect_all(named, done.count, "resent")
        }
        DeadLetterCommand::Purge { which, sure } => {
            let whose = match (&which.name, which.all) {
                (Some(name), _) => format!("All dead letters of {name}"),
                (None, true) => "All dead letters".to_owned(),
                (None, false) => "These dead letters".to_owned(),
            };
            sure.warn(&format!("{whose} will be deleted, and cannot be resent."))
                .await?;
            let named = which.named();
            let done = client.purge_dead_letters(&which.into()).await?;
            output.print_result(&format!("dead letters purged: {}", done.count), &done)?;
            expect_all(named, done.count, "purged")
        }
    }
}

/// The API skips a number that is no dead letter, and reports only how many it handled.
fn expect_all(named: u64, handled: u64, what: &str) -> Result<(), CliError> {
    if handled >= named {
        return Ok(());
    }
    Err(CliError::missing(format!(
        "{handled} of {named} dead letters were {what}; `quorate hub dead-letters ls` lists those that exist"
    )))
}
