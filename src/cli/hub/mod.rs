//! The `quorate hub` commands for the message broker. They send and read messages, and manage mailboxes (agents' queues),
//! inboxes (other programs' queues) and dead letters (undeliverable messages).

pub(super) mod dead;
pub(super) mod keys;
mod send;
mod subscribe;

use clap::{Args, Subcommand};

use super::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
    },
    cluster::activity,
    output::{Row, age, all_pages, bytes, or_dash},
};
use crate::{
    client::{
        Client, ClientError, Page,
        types::{HubStats, InboxRequest, MailboxView, TopicView},
    },
    model::{
        Name,
        hub::{Address, MailboxPolicy, TopicPattern},
    },
    terminal::units::{lifetime, size},
};

/// The subcommands of `quorate hub`.
#[derive(Debug, Subcommand)]
pub enum HubCommand {
    /// Send a message to an agent, a replica, a key, a topic, a container, an inbox or all agents
    Send(Box<send::Send>),
    /// Send a request message and print the reply
    Request(Box<send::Request>),
    /// Print messages as they are sent to matching topics, or read them from an inbox
    Subscribe(subscribe::SubscribeArgs),
    /// List mailboxes (the message queues of agents and inboxes) and their message counts, or purge a mailbox
    #[command(
        visible_alias = "mailboxes",
        args_conflicts_with_subcommands = true,
        disable_help_subcommand = true
    )]
    Mailbox {
        /// Show only the mailboxes of this agent or inbox
        name: Option<Name>,
        #[command(flatten)]
        listing: Listing,
        #[command(subcommand)]
        verb: Option<MailboxVerb>,
    },
    /// Manage dead letters, the messages that could not be delivered
    #[command(subcommand, visible_alias = "dead-letter")]
    DeadLetters(dead::DeadLetterCommand),
    /// Manage inboxes, the message queues for programs other than agents
    #[command(subcommand, visible_alias = "inboxes")]
    Inbox(InboxVerb),
    /// List topic subscriptions and their subscribers
    Topics(Listing),
    /// Show the message broker's message counts and storage use
    Stats,
    /// Show who sent the most messages to whom in the last minutes
    Traffic(activity::TrafficArgs),
}

/// Changes to mailboxes.
#[derive(Debug, Subcommand)]
pub enum MailboxVerb {
    /// Delete all messages in a mailbox; its dead letters and subscriptions are retained
    Purge {
        /// Mailbox to purge: AGENT for an agent and all its replicas, AGENT/2 for one replica, AGENT@KEY for one key, or inbox:NAME
        #[arg(value_name = "ADDRESS")]
        name: Address,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// What can be done with inboxes.
#[derive(Debug, Subcommand)]
pub enum InboxVerb {
    /// Create an inbox (a message queue for a program that is not an agent), or change the given settings of an existing one
    Put(InboxFields),
    /// Delete an inbox; its pending messages become dead letters (undeliverable messages)
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// Inbox name
        name: Name,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// The fields of an inbox.
#[derive(Debug, Args)]
pub struct InboxFields {
    /// Inbox name
    pub(crate) name: Name,
    /// Subscribe to message topics, such as `shop.>`; `*` matches one dot-separated segment, and a trailing `>` matches the
    /// rest (repeatable)
    #[arg(long, value_name = "PATTERN")]
    pub(crate) subscribe: Vec<TopicPattern>,
    /// Remove all topic subscriptions of the inbox, except those of --subscribe
    #[arg(long)]
    unsubscribe: bool,
    /// Time that a reader has to acknowledge a message before it is redelivered [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    ack: Option<u64>,
    /// Number of failed delivery attempts after which a message becomes a dead letter; with the default, it is also retried
    /// for 15 minutes, or for a day if it has an ordering key [default: 5]
    #[arg(long, value_name = "COUNT")]
    max_attempts: Option<u32>,
    /// Maximum number of messages in the inbox, including its dead letters [default: 100000]
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<u32>,
    /// Maximum total size of the messages in the inbox, including its dead letters [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_bytes: Option<u64>,
}

impl InboxFields {
    /// An inbox with the fields that are given in place of its own.
    fn over(
        self,
        InboxRequest {
            mut subscribe,
            mailbox,
        }: InboxRequest,
    ) -> InboxRequest {
        // The manager says what the bounds are.
        let narrow = |number: u64| number.try_into().unwrap_or(u32::MAX);
        subscribe.retain(|topic| !self.unsubscribe && !self.subscribe.contains(topic));
        subscribe.extend(self.subscribe);
        InboxRequest {
            subscribe,
            mailbox: MailboxPolicy {
                ack_seconds: self.ack.map_or(mailbox.ack_seconds, narrow),
                max_attempts: self.max_attempts.unwrap_or(mailbox.max_attempts),
                max_messages: self.max_messages.unwrap_or(mailbox.max_messages),
                max_bytes: self.max_bytes.map_or(mailbox.max_bytes, narrow),
            },
        }
    }
}

/// An inbox as it is now, if there is one.
async fn known_inbox(client: &Client, name: &Name) -> Result<Option<InboxRequest>, ClientError> {
    let all = all_pages(Page::default(), async |page: &Page| {
        client.mailboxes(Some(name), page).await
    })
    .await?;
    let inbox = all
        .items
        .into_iter()
        .find(|one| matches!(one.address, Address::Inbox(_)));
    Ok(inbox.map(|inbox| InboxRequest {
        subscribe: inbox.subscriptions,
        mailbox: inbox.policy,
    }))
}

/// The first few of a list, and how many more it has.
fn some_of<T: ToString>(named: &[T], count: usize, wide: bool) -> String {
    let mut words: Vec<_> = named
        .iter()
        .take(if wide { count } else { 3 })
        .map(T::to_string)
        .collect();
    if count > words.len() {
        words.push(format!("+{}", count - words.len()));
    }
    or_dash(Some(words.join(",")).filter(|words| !words.is_empty()))
}

impl Row for MailboxView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "ADDRESS",
            "WAITING",
            "IN FLIGHT",
            "DEAD",
            "SIZE",
            "AGE",
            "SUBSCRIPTIONS",
        ];
        let more = [
            "ACCEPTED",
            "ACKNOWLEDGED",
            "REDELIVERED",
            "REFUSED",
            "MAX MESSAGES",
            "MAX SIZE",
        ];
        head.extend(more.into_iter().filter(|_| wide));
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![self.address.to_string()];
        cells.extend([self.waiting, self.in_flight, self.dead_letters].map(|count| count.to_string()));
        let subscriptions = some_of(&self.subscriptions, self.subscriptions.len(), wide);
        cells.extend([bytes(self.bytes), or_dash(self.oldest_at.map(age)), subscriptions]);
        if wide {
            let (counts, most) = (self.counts, self.policy.max_messages.into());
            let counts = [
                counts.accepted,
                counts.acknowledged,
                counts.redelivered,
                counts.refused,
                most,
            ];
            cells.extend(counts.map(|count| count.to_string()));
            cells.push(bytes(self.policy.max_bytes.into()));
        }
        cells
    }
}

impl Row for TopicView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["PATTERN", "COUNT", "SUBSCRIBERS"]
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let subscribers = some_of(&self.subscribers, self.count as usize, wide);
        vec![self.pattern.to_string(), self.count.to_string(), subscribers]
    }
}

impl Row for HubStats {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "WAITING",
            "DEAD",
            "ACCEPTED",
            "ACKNOWLEDGED",
            "REDELIVERED",
            "REFUSED",
            "SIZE",
        ];
        let more = ["DEAD LETTERED", "RESENT", "PURGED", "SUBSCRIPTIONS", "INBOXES"];
        head.extend(more.into_iter().filter(|_| wide));
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let counts = self.counts;
        let first = [
            self.waiting,
            self.dead_letters,
            counts.accepted,
            counts.acknowledged,
            counts.redelivered,
            counts.refused,
        ];
        let mut cells = first.map(|count| count.to_string()).to_vec();
        cells.push(format!("{} of {}", bytes(self.bytes), bytes(self.max_bytes)));
        let more = [
            counts.dead_lettered,
            counts.resent,
            counts.purged,
            self.subscriptions,
            self.inboxes,
        ];
        cells.extend(more.iter().filter(|_| wide).map(u64::to_string));
        cells
    }
}

pub(super) async fn run(context: &Context, verb: HubCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        HubCommand::Send(asked) => send::send(context, *asked).await,
        HubCommand::Request(asked) => send::request(context, *asked).await,
        HubCommand::Subscribe(asked) => subscribe::run(context, asked).await,
        HubCommand::Mailbox {
            verb: Some(MailboxVerb::Purge { name, sure }),
            ..
        } => {
            sure.warn(&format!(
                "All messages for {name} will be dropped, and cannot be resent."
            ))
            .await?;
            let purged = client.purge_mailbox(&name).await?;
            output.print_result(&format!("messages purged from {name}: {}", purged.count), &purged)
        }
        HubCommand::Mailbox {
            name,
            listing,
            verb: None,
        } => {
            let fetch = async |page: &Page| client.mailboxes(name.as_ref(), page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        HubCommand::DeadLetters(verb) => dead::run(context, verb).await,
        HubCommand::Inbox(InboxVerb::Put(fields)) => {
            let name = fields.name.clone();
            let known = known_inbox(client, &name).await?;
            let done = if known.is_some() { "updated" } else { "created" };
            let changed = client
                .put_inbox(&name, &fields.over(known.unwrap_or_default()))
                .await?;
            output.changed(&format!("inbox {name} {done}"), &changed)
        }
        HubCommand::Inbox(InboxVerb::Rm { name, sure }) => {
            sure.warn(&format!(
                "Inbox {name} will be deleted. Its pending messages will become dead letters."
            ))
            .await?;
            output.changed(
                &format!("inbox {name} deleted"),
                &client.delete_inbox(&name).await?,
            )
        }
        HubCommand::Topics(listing) => {
            let fetch = async |page: &Page| client.hub_topics(page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        HubCommand::Traffic(args) => activity::traffic(context, args).await,
        HubCommand::Stats => output.one(&client.hub_stats(&Page::default()).await?),
    }
}
