//! `quorate namespace`: name prefixes with their own tokens and quotas.

use clap::{Args, Subcommand, ValueEnum};

use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
    },
    client::{
        Condition, Page,
        types::{CapturedNames, NamespaceView},
    },
    model::{Constraints, HostPattern, Name, NamespaceName, NamespaceSpec},
    output::{Output, Row, age, aligned, bytes, or_dash, print},
    terminal::units::{cpu, size},
};

/// How often an update is retried on a namespace that changed between the read and the write.
const ATTEMPTS: usize = 20;

/// The subcommands of `quorate namespace`.
#[derive(Debug, Subcommand)]
pub enum NamespaceCommand {
    /// Create a namespace, which owns the agents, secrets, configs, inboxes and topics named NAME, NAME-* and NAME.*
    Create {
        /// Namespace name, without `-` and `.`
        name: NamespaceName,
        #[command(flatten)]
        settings: Box<NamespaceSettings>,
    },
    /// Change the given settings of a namespace, leaving the others unchanged
    Update {
        /// Namespace name
        name: NamespaceName,
        #[command(flatten)]
        settings: Box<NamespaceSettings>,
        /// Remove a limit or empty a list, before the other flags are applied (repeatable)
        #[arg(long, value_enum, value_name = "SETTING", value_delimiter = ',')]
        clear: Vec<Setting>,
    },
    /// List namespaces, with their usage and limits
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Show a namespace: its usage, its settings, the objects that it owns and those that exceed the settings
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get {
        /// Namespace name
        name: NamespaceName,
    },
    /// Delete a namespace and its limits; its objects stay
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// Namespace name
        name: NamespaceName,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// The settings of a namespace.
#[derive(Debug, Args)]
pub struct NamespaceSettings {
    /// Maximum number of agents
    #[arg(long, value_name = "COUNT")]
    agents: Option<u64>,
    /// Maximum number of replicas of all agents
    #[arg(long, value_name = "COUNT")]
    replicas: Option<u64>,
    /// Maximum CPU that all replicas reserve, such as 500m or 8cores; a bare number is millicores
    #[arg(long, value_name = "CPU", value_parser = cpu)]
    cpu: Option<u64>,
    /// Maximum memory that all replicas reserve, such as 16GiB
    #[arg(long, value_name = "SIZE", value_parser = size)]
    memory: Option<u64>,
    /// Maximum size of uploaded code, checkpoints, timers and the states of keys, such as 10GiB
    #[arg(long, value_name = "SIZE", value_parser = size)]
    blobs: Option<u64>,
    /// Maximum size of the messages in mailboxes and inboxes, such as 256MiB
    #[arg(long, value_name = "SIZE", value_parser = size)]
    mailboxes: Option<u64>,
    /// Place its agents only in containers that match this selector, such as `team=shop`
    #[arg(long, value_name = "SELECTOR")]
    containers: Option<Constraints>,
    /// Let its tokens expose agents at this host name, such as `*.shop.example.org` (repeatable; adds to the list)
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    host: Vec<HostPattern>,
    /// Let its tokens run agents as this user (repeatable; adds to the list)
    #[arg(long, value_name = "USER", value_delimiter = ',')]
    user: Vec<Name>,
    /// Highest priority that its tokens may give an agent [default: 0]
    #[arg(long, value_name = "PRIORITY")]
    max_priority: Option<u16>,
    /// Let its specs send to, call, subscribe to and depend on this other prefix; `cluster` allows the events of the whole
    /// cluster (repeatable; adds to the list)
    #[arg(long, value_name = "PREFIX", value_delimiter = ',')]
    reach: Vec<NamespaceName>,
}

/// A setting that `--clear` resets.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Setting {
    Agents,
    Replicas,
    Cpu,
    Memory,
    Blobs,
    Mailboxes,
    Containers,
    #[value(alias = "hosts")]
    Host,
    #[value(alias = "users")]
    User,
    MaxPriority,
    Reach,
}

impl Setting {
    fn clear(self, spec: &mut NamespaceSpec) {
        match self {
            Self::Agents => spec.quota.agents = None,
            Self::Replicas => spec.quota.replicas = None,
            Self::Cpu => spec.quota.cpu_millis = None,
            Self::Memory => spec.quota.memory_bytes = None,
            Self::Blobs => spec.quota.blob_bytes = None,
            Self::Mailboxes => spec.quota.mailbox_bytes = None,
            Self::Containers => spec.containers = Constraints::default(),
            Self::Host => spec.hosts.clear(),
            Self::User => spec.users.clear(),
            Self::MaxPriority => spec.max_priority = 0,
            Self::Reach => spec.reach.clear(),
        }
    }
}

fn add_missing<T: Clone + PartialEq>(list: &mut Vec<T>, more: &[T]) {
    for one in more {
        if !list.contains(one) {
            list.push(one.clone());
        }
    }
}

impl NamespaceSettings {
    fn over(&self, mut spec: NamespaceSpec) -> NamespaceSpec {
        let quota = &mut spec.quota;
        quota.agents = self.agents.or(quota.agents);
        quota.replicas = self.replicas.or(quota.replicas);
        quota.cpu_millis = self.cpu.or(quota.cpu_millis);
        quota.memory_bytes = self.memory.or(quota.memory_bytes);
        quota.blob_bytes = self.blobs.or(quota.blob_bytes);
        quota.mailbox_bytes = self.mailboxes.or(quota.mailbox_bytes);
        if let Some(selector) = &self.containers {
            spec.containers = selector.clone();
        }
        spec.max_priority = self.max_priority.unwrap_or(spec.max_priority);
        add_missing(&mut spec.hosts, &self.host);
        add_missing(&mut spec.users, &self.user);
        add_missing(&mut spec.reach, &self.reach);
        spec
    }
}

/// The use of one resource.
struct Meter {
    resource: &'static str,
    used: u64,
    limit: Option<u64>,
    format: fn(u64) -> String,
}

impl Meter {
    fn all(view: &NamespaceView) -> [Self; 6] {
        let (usage, quota) = (view.usage, view.spec.quota);
        let meter = |resource, used, limit, format: fn(u64) -> String| Self {
            resource,
            used,
            limit,
            format,
        };
        let count: fn(u64) -> String = |count| count.to_string();
        let millis: fn(u64) -> String = |millis| format!("{millis}m");
        [
            meter("agents", usage.agents, quota.agents, count),
            meter("replicas", usage.replicas, quota.replicas, count),
            meter("cpu", usage.cpu_millis, quota.cpu_millis, millis),
            meter("memory", usage.memory_bytes, quota.memory_bytes, bytes),
            meter("blobs", usage.blob_bytes, quota.blob_bytes, bytes),
            meter("mailboxes", usage.mailbox_bytes, quota.mailbox_bytes, bytes),
        ]
    }

    /// `3/10`, or `3` without a limit.
    fn text(&self) -> String {
        let used = (self.format)(self.used);
        match self.limit {
            Some(limit) => format!("{used}/{}", (self.format)(limit)),
            None => used,
        }
    }
}

/// Joins values with commas, or returns a dash if there are none.
pub(crate) fn joined<T: ToString>(values: &[T]) -> String {
    let all: Vec<_> = values.iter().map(ToString::to_string).collect();
    or_dash(Some(all.join(",")).filter(|all| !all.is_empty()))
}

impl Row for NamespaceView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "NAME",
            "AGENTS",
            "REPLICAS",
            "CPU",
            "MEMORY",
            "BLOBS",
            "MAILBOXES",
            "AGE",
        ];
        if wide {
            head.extend(["CONTAINERS", "HOSTS", "USERS", "MAX PRIORITY", "REACH"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![self.name.to_string()];
        cells.extend(Meter::all(self).iter().map(Meter::text));
        cells.push(age(self.created_at));
        if wide {
            let spec = &self.spec;
            cells.extend([
                or_dash(Some(spec.containers.as_str()).filter(|text| !text.is_empty())),
                joined(&spec.hosts),
                joined(&spec.users),
                spec.max_priority.to_string(),
                joined(&spec.reach),
            ]);
        }
        cells
    }
}

/// One row for each kind of which the namespace owns any objects.
fn captured(view: &NamespaceView) -> Vec<Vec<String>> {
    let kinds = view.captures.iter().flat_map(|all| {
        [
            ("agents", &all.agents),
            ("secrets", &all.secrets),
            ("configs", &all.configs),
            ("inboxes", &all.inboxes),
            ("topics", &all.topics),
        ]
    });
    let mut rows = Vec::new();
    for (kind, CapturedNames { count, first }) in kinds.filter(|(_, names)| names.count > 0) {
        let names = match count.saturating_sub(first.len() as u64) {
            0 => first.join(", "),
            more => format!("{} and {more} more", first.join(", ")),
        };
        rows.push(vec![format!("{kind}:"), names]);
    }
    rows
}

fn show(output: &Output, view: &NamespaceView) -> Result<(), CliError> {
    if !output.is_table() {
        return output.one(view);
    }
    let fields = NamespaceView::head(true).into_iter().zip(view.cells(true));
    let rows = fields.map(|(field, value)| vec![format!("{}:", field.to_lowercase()), value]);
    let usage = view.usage;
    let timers = format!("{} ({} of the blobs)", usage.timers, bytes(usage.timer_bytes));
    print(aligned(rows.chain([vec!["timers:".to_owned(), timers]])).as_bytes())?;
    print_captured(view)?;
    match exceeded(view) {
        Some(table) => print(format!("These exceed its settings:\n{table}").as_bytes()),
        None => Ok(()),
    }
}

/// A table of the values that the namespace's settings do not allow, if there are any.
fn exceeded(view: &NamespaceView) -> Option<String> {
    let all = view.exceeded.as_ref().filter(|all| all.count > 0)?;
    let rows = all.first.iter().map(|one| {
        let status = match (one.setting.as_str(), one.in_effect) {
            ("containers", _) => "still runs there, until it can move to a container that matches".to_owned(),
            (_, true) => "still in effect, until it is removed from the spec".to_owned(),
            ("users", false) => "withdrawn; the agent does not run".to_owned(),
            ("max_priority", false) => format!("withdrawn; it has priority {}", view.spec.max_priority),
            (_, false) => "withdrawn".to_owned(),
        };
        vec![
            one.object.clone(),
            format!("{} {}", one.setting, one.value),
            status,
        ]
    });
    let mut table = aligned(rows);
    if all.count > all.first.len() as u64 {
        table += &format!("and {} more\n", all.count - all.first.len() as u64);
    }
    Some(table)
}

fn print_captured(view: &NamespaceView) -> Result<(), CliError> {
    match captured(view) {
        rows if rows.is_empty() => print(b"It owns no objects yet.\n"),
        rows => print(format!("It owns:\n{}", aligned(rows)).as_bytes()),
    }
}

/// Names what exceeds the settings. A limit below the current usage is accepted, and stops nothing that runs.
fn warn_of_excess(view: &NamespaceView) {
    if let Some(table) = exceeded(view) {
        eprint!(
            "warning: these exceed the settings of namespace {}:\n{table}",
            view.name
        );
    }
    for meter in Meter::all(view) {
        if meter.limit.is_some_and(|limit| meter.used > limit) {
            eprintln!(
                "warning: namespace {} is over its limit for {} ({}), so changes that use more are rejected",
                view.name,
                meter.resource,
                meter.text()
            );
        }
    }
}

async fn create(context: &Context, name: &NamespaceName, spec: &NamespaceSpec) -> Result<(), CliError> {
    let Context { client, output } = context;
    let put = client.put_namespace(name.as_str(), spec, Condition::Absent).await;
    let changed = put.map_err(|error| {
        let next = (error.status() == Some(412))
            .then(|| format!("change it with `quorate namespace update {name}`"));
        CliError::of_put(error, true, &format!("namespace {name}")).advised(next)
    })?;
    output.changed(&format!("namespace {name} was created"), &changed)?;
    // The namespace exists, so a failure to describe it must not fail the command.
    if output.is_table()
        && let Ok(view) = client.namespace(name.as_str()).await
    {
        print_captured(&view)?;
        warn_of_excess(&view);
        eprintln!(
            "next: create a token for it with `quorate token create {name}-ci --role operator --namespace {name}`"
        );
    }
    Ok(())
}

/// Changes the version that it has read and no other, so that two updates at once both take effect.
async fn update(
    context: &Context,
    name: &NamespaceName,
    settings: &NamespaceSettings,
    clear: &[Setting],
) -> Result<(), CliError> {
    let (client, mut retries) = (&context.client, 1..ATTEMPTS);
    loop {
        let mut view = client.namespace(name.as_str()).await?;
        clear.iter().for_each(|setting| setting.clear(&mut view.spec));
        view.spec = settings.over(view.spec);
        let condition = Condition::Version(view.version);
        let changed = match client.put_namespace(name.as_str(), &view.spec, condition).await {
            Err(error) if error.status() == Some(412) && retries.next().is_some() => continue,
            put => put?,
        };
        context
            .output
            .changed(&format!("namespace {name} was updated"), &changed)?;
        // The settings have changed, so a failure to describe them must not fail the command.
        match client.namespace(name.as_str()).await {
            Ok(view) => warn_of_excess(&view),
            Err(_) => eprintln!(
                "note: `quorate namespace get {name}` shows whether any agent exceeds the new settings"
            ),
        }
        return Ok(());
    }
}

pub(crate) async fn run(context: &Context, verb: NamespaceCommand) -> Result<(), CliError> {
    let Context { client, output } = context;
    match verb {
        NamespaceCommand::Create { name, settings } => {
            create(context, &name, &settings.over(NamespaceSpec::default())).await
        }
        NamespaceCommand::Update {
            name,
            settings,
            clear,
        } => update(context, &name, &settings, &clear).await,
        NamespaceCommand::Ls(listing) => {
            let fetch = async |page: &Page| client.namespaces(page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        NamespaceCommand::Get { name } => show(output, &client.namespace(name.as_str()).await?),
        NamespaceCommand::Rm { name, sure } => {
            sure.warn(&format!(
                "Namespace {name} will be deleted. Its objects stay, but its limits no longer apply."
            ))
            .await?;
            let changed = client.delete_namespace(name.as_str(), Condition::Any).await?;
            output.changed(&format!("namespace {name} was deleted"), &changed)
        }
    }
}
