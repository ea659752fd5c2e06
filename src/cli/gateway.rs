//! `quorate gateway`, and the URL that other commands show for an exposed agent.

use clap::Subcommand;

use crate::{
    cli::{
        CliError, Context,
        args::listing::{Labelled, Listing},
        output::{Row, or_dash, print_lines, word},
    },
    client::{
        Client, Condition, Page,
        types::{ExposedAgent, GatewayListener},
    },
    model::{AgentSpec, ExposeAuth, GatewayPolicy, NamePattern, text::escaped},
};

/// The subcommands of `quorate gateway`.
#[derive(Debug, Subcommand)]
pub enum GatewayCommand {
    /// Show which managers have a gateway, and which agents may be called without a token
    Status,
    /// List the exposed agents, with their URLs and their calls of the last 15 minutes
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Print the URL of an exposed agent
    Url {
        /// Agent name or id
        #[arg(value_name = "AGENT")]
        name: String,
    },
    /// Allow agents to take calls without a token, if their spec requests it
    Allow {
        /// Agent names, each with at most one `*`; the agents need not exist yet
        #[arg(required = true, value_name = "PATTERN")]
        patterns: Vec<NamePattern>,
    },
    /// Remove patterns that `allow` added; the agents then require a token
    Disallow {
        /// Patterns as `gateway status` shows them
        #[arg(required = true, value_name = "PATTERN")]
        patterns: Vec<NamePattern>,
    },
}

impl Row for GatewayListener {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["MANAGER", "URL", "DOMAIN"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.manager.to_string(),
            self.url.clone(),
            or_dash(self.domain.as_ref()),
        ]
    }
}

impl Row for ExposedAgent {
    fn head(_: bool) -> Vec<&'static str> {
        vec![
            "NAME", "PROTOCOL", "AUTH", "CALLS", "ERRORS", "REFUSED", "P50", "P99", "URL", "PROBLEM",
        ]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let latency =
            |micros: Option<u64>| or_dash(micros.map(|micros| format!("{:.1}ms", micros as f64 / 1e3)));
        vec![
            self.name.to_string(),
            word(&self.protocol),
            word(&self.auth),
            self.calls.count.to_string(),
            self.calls.errors.to_string(),
            self.calls.refused_signatures.to_string(),
            latency(self.calls.p50_micros),
            latency(self.calls.p99_micros),
            or_dash(self.url.as_ref()),
            or_dash(self.problem.as_ref()),
        ]
    }
}

pub(super) async fn run(context: &Context, verb: GatewayCommand) -> Result<(), CliError> {
    let Context { client, output } = context;
    match verb {
        GatewayCommand::Status => status(context).await,
        GatewayCommand::Ls(listing) => {
            let fetch = async |page: &Page| client.exposed_agents(page).await;
            listing.show(output, Labelled::ByApi, fetch).await
        }
        GatewayCommand::Url { name } => {
            let agent = client.exposed_agent(&name).await?;
            let off = || {
                CliError::local(
                    "no manager has a gateway",
                    "set `gateway.listen` in their configuration",
                )
            };
            output.print_result(agent.url.as_ref().ok_or_else(off)?, &agent)
        }
        GatewayCommand::Allow { patterns } => change_policy(context, &patterns, true).await,
        GatewayCommand::Disallow { patterns } => change_policy(context, &patterns, false).await,
    }
}

async fn status(Context { client, output }: &Context) -> Result<(), CliError> {
    let gateway = client.gateway().await?;
    for manager in &gateway.unanswered {
        eprintln!("warning: manager {manager} did not respond");
    }
    if gateway.listeners.is_empty() {
        output.print_result(
            "no manager has a gateway: set `gateway.listen` in their configuration",
            &gateway,
        )?;
    } else {
        output.rows(&gateway.listeners, &gateway)?;
    }
    if output.is_table() && output.has_headers() {
        print_lines(&format!("\n{}\n", describe(&gateway.policy)))?;
        if gateway.refused_signatures > 0 {
            print_lines(&format!(
                "webhook signatures refused in the last 15 minutes: {}; `quorate gateway ls` shows the agents\n",
                gateway.refused_signatures
            ))?;
        }
    }
    Ok(())
}

fn describe(policy: &GatewayPolicy) -> String {
    let patterns: Vec<_> = policy.public.iter().map(ToString::to_string).collect();
    match patterns.is_empty() {
        true => "no agent may take calls without a token".into(),
        false => format!(
            "agents that may take calls without a token: {}",
            patterns.join(", ")
        ),
    }
}

async fn change_policy(context: &Context, patterns: &[NamePattern], allow: bool) -> Result<(), CliError> {
    let gateway = context.client.gateway().await?;
    let mut policy = gateway.policy.clone();
    for pattern in patterns {
        if !allow && !gateway.policy.public.contains(pattern) {
            let next = "remove a pattern that `quorate gateway status` shows";
            return Err(CliError::usage(
                format!("the gateway's policy has no pattern `{pattern}`"),
                next,
            ));
        }
        policy.public.retain(|known| known != pattern);
        policy.public.extend(allow.then(|| pattern.clone()));
    }
    let changed = context
        .client
        .set_gateway_policy(&policy, Condition::Version(gateway.version))
        .await?;
    context.output.changed(&describe(&policy), &changed)
}

/// Looks up an agent if its spec exposes it. A failure is only a warning, because the command itself has succeeded.
pub(super) async fn exposure(client: &Client, spec: &AgentSpec) -> Option<ExposedAgent> {
    spec.expose.as_ref()?;
    let found = client.exposed_agent(&spec.name).await;
    let found = found.inspect_err(|error| {
        eprintln!(
            "warning: cannot get the agent's URL: {}",
            escaped(&error.to_string())
        )
    });
    let problem = found.as_ref().ok().and_then(|agent| agent.problem.as_ref());
    problem
        .into_iter()
        .for_each(|problem| eprintln!("warning: {}", escaped(problem)));
    found.ok()
}

/// Prints where an agent is reached, and how to get a token for it.
pub(super) fn print_urls(agent: &ExposedAgent) -> Result<(), CliError> {
    let Some(url) = &agent.url else { return Ok(()) };
    let by_host = agent
        .host_url
        .as_ref()
        .map(|url| format!(" or {url}"))
        .unwrap_or_default();
    print_lines(&format!("url: {url}{by_host}\n"))?;
    if agent.auth == ExposeAuth::Token {
        print_lines(&format!(
            "calls need a token; create one with `quorate token create NAME --agent {}`\n",
            agent.name
        ))?;
    }
    Ok(())
}
