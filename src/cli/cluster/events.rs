//! `quorate events`: what happened, and what happens.

use clap::{
    Args,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};

use crate::{
    Context,
    client::{Client, EventFilter, Page, types::EventView},
    model::{
        EventId, ObjectKind,
        text::{escaped, for_people},
    },
    output::{self, Output, Row, age, as_sent, moment, or_dash, word},
    terminal::error::CliError,
};

/// The arguments of `quorate events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Keep running, and print new events as they happen
    #[arg(short, long, visible_alias = "watch", short_alias = 'w')]
    follow: bool,
    /// Number of most recent events to show; --after shows all later events instead
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(0..=1000), conflicts_with = "after")]
    newest: u16,
    /// Show only events after this event id or revision (Raft log index), such as `17.2` or `17`
    #[arg(long, value_name = "ID")]
    after: Option<EventId>,
    /// Show only events for this kind of object
    #[arg(long, value_parser = kind())]
    pub(crate) kind: Option<ObjectKind>,
    /// Show only events for objects with this name or id
    #[arg(long, value_name = "NAME")]
    pub(crate) object: Option<String>,
}

/// What events are about, and what they tell of it.
const KINDS: [(ObjectKind, &str); 7] = [
    (
        ObjectKind::Container,
        "Containers: found, ready, suspect, lost, fenced, cordoned, …",
    ),
    (ObjectKind::Agent, "Agents: placed, started, stopped, moved, …"),
    (ObjectKind::Engine, "Engines: connected, unreachable, …"),
    (ObjectKind::Breaker, "Circuit breaker: opened, closed, lifted"),
    (ObjectKind::Pool, "Pools: grown, shrunk, failing, …"),
    (ObjectKind::Mailbox, "Mailboxes: the first dead letter"),
    (ObjectKind::Cluster, "Emergency stops: requested, resumed"),
];

/// Reads one of [`KINDS`] by its word.
fn kind() -> impl TypedValueParser<Value = ObjectKind> {
    let words = KINDS.map(|(kind, help)| PossibleValue::new(kind.as_str()).help(help));
    PossibleValuesParser::new(words).try_map(|word| word.parse::<ObjectKind>())
}

impl Row for EventView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["ID", "AGE", "KIND", "NAME", "EVENT", "REASON"];
        if wide {
            head.insert(4, "OBJECT");
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![
            self.id.to_string(),
            age(self.at),
            self.kind.to_string(),
            or_dash(self.name.as_ref()),
            word(&self.event),
            self.reason.clone(),
        ];
        if wide {
            cells.insert(4, or_dash(self.object.as_ref()));
        }
        cells
    }
}

pub(crate) async fn run(context: &Context, asked: EventsArgs) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    let mut filter = EventFilter {
        after: asked.after,
        kind: asked.kind,
        object: asked.object,
    };
    let newest = asked.after.is_none();
    let first = Page {
        // A page has one event at least; where none is wanted, only its revision is.
        limit: newest.then_some(usize::from(asked.newest.max(1))),
        ..Page::default()
    };
    let fetch = async |page: &Page| client.events(&filter, newest, page).await;
    let mut known = output::all_pages(first, fetch).await?;
    if newest && asked.newest == 0 {
        known.items.clear();
    }
    if !asked.follow {
        return output.list(&known);
    }
    for event in &known.items {
        if !print(output, event)? {
            return Ok(());
        }
    }
    filter.after = Some(EventId::end_of(known.revision));
    follow(client, output, &filter).await
}

async fn follow(client: &Client, output: &Output, filter: &EventFilter) -> Result<(), CliError> {
    let mut watch = client.watch_events(filter).await?;
    while print(output, &watch.next().await?)? {}
    Ok(())
}

/// One line an event, for people as for programs that read line by line; whether anybody still reads.
fn print(output: &Output, event: &EventView) -> Result<bool, CliError> {
    if output.is_names() {
        return output::print_on(format!("{}\n", event.id).as_bytes());
    }
    let sent = as_sent::json(event);
    if !output.is_table() {
        return output.line(&sent);
    }
    let name = event
        .name
        .as_ref()
        .map(|name| format!(" {name}"))
        .unwrap_or_default();
    let (kind, what) = (word(&sent["kind"]), word(&sent["event"]));
    let (kind, what) = (escaped(&kind), escaped(&what));
    let line = format!(
        "{} {} {kind}{name} {what}: {}\n",
        moment(event.at),
        event.id,
        escaped(&for_people(&event.reason))
    );
    output::print_on(line.as_bytes())
}
