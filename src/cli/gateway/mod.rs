//! `quorate gateway`, and the URL that other commands show for an exposed agent.

mod certificates;
mod tcp;

use std::{fmt::Display, time::Duration};

use clap::Subcommand;

use crate::{
    CliError, Context,
    args::listing::{Labelled, Listing},
    client::{
        Client, Condition, Page,
        types::{ExposedAgent, GatewayListener},
    },
    model::{
        AgentSpec, CertificateState, Cidr, ExposeAuth, GatewayPolicy, HostName, HostPattern, NamePattern,
        text::escaped,
    },
    output::{Row, or_dash, print_lines, word},
};

const TURN_ON: &str = "an admin can run `quorate cluster settings gateway.listen=0.0.0.0:7404`, or set that key in their configuration";

/// The subcommands of `quorate gateway`.
#[derive(Debug, Subcommand)]
pub enum GatewayCommand {
    /// Show which managers have a gateway, which agents may be called without a token, and which hosts agents may use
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
    /// Allow agents to use host names of their own, with `--host` or `expose.hosts`
    AllowHost {
        /// Host names, or `*.DOMAIN` for all names below a domain
        #[arg(required = true, value_name = "PATTERN")]
        patterns: Vec<HostPattern>,
    },
    /// Remove patterns that `allow-host` added; their hosts are then no longer served
    DisallowHost {
        /// Patterns as `gateway status` shows them
        #[arg(required = true, value_name = "PATTERN")]
        patterns: Vec<HostPattern>,
    },
    /// Allow agents to take raw TCP connections with `--expose tcp`; these carry no token
    AllowTcp {
        /// Agent names, each with at most one `*`; the agents need not exist yet
        #[arg(required = true, value_name = "PATTERN")]
        patterns: Vec<NamePattern>,
        /// Accept clients only from these networks, such as 10.0.0.0/8, in place of the earlier ones (repeatable) [default: the earlier
        /// ones, or else all]
        #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
        from: Vec<Cidr>,
    },
    /// Remove patterns that `allow-tcp` added; their connections are reset
    DisallowTcp {
        /// Patterns as `gateway status` shows them
        #[arg(required = true, value_name = "PATTERN")]
        patterns: Vec<NamePattern>,
    },
    /// Set the range from which agents with `--expose tcp` get their ports; an agent outside it gets a new port
    TcpPorts {
        /// Up to 1,000 ports; the range is 7500-7599 until you set one
        #[arg(value_name = "FIRST-LAST", value_parser = tcp::range)]
        range: (u16, u16),
    },
    /// List the HTTPS certificates that the cluster orders, with their expiry and their problems
    Certificates(Listing),
    /// Order a host's certificate now, and wait for the result
    Renew {
        /// Host name, as `gateway certificates` shows it
        host: HostName,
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
            let off = || CliError::local("no manager has a gateway", TURN_ON);
            output.print_result(agent.url.as_ref().ok_or_else(off)?, &agent)
        }
        GatewayCommand::Allow { patterns } => change_policy(context, public, &patterns, true).await,
        GatewayCommand::Disallow { patterns } => change_policy(context, public, &patterns, false).await,
        GatewayCommand::AllowHost { patterns } => change_policy(context, hosts, &patterns, true).await,
        GatewayCommand::DisallowHost { patterns } => change_policy(context, hosts, &patterns, false).await,
        GatewayCommand::AllowTcp { patterns, from } => {
            edit_policy(context, |policy| tcp::allow(policy, patterns, &from)).await
        }
        GatewayCommand::DisallowTcp { patterns } => {
            edit_policy(context, |policy| tcp::disallow(policy, &patterns)).await
        }
        GatewayCommand::TcpPorts { range } => {
            edit_policy(context, |policy| tcp::set_ports(policy, range)).await
        }
        GatewayCommand::Certificates(listing) => {
            let fetch = async |page: &Page| client.gateway_certificates(page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        GatewayCommand::Renew { host } => certificates::renew(context, &host).await,
    }
}

async fn status(Context { client, output }: &Context) -> Result<(), CliError> {
    let gateway = client.gateway().await?;
    for manager in &gateway.unanswered {
        eprintln!("warning: manager {manager} did not respond");
    }
    for one in &gateway.problems {
        eprintln!("warning: {}", escaped(&one.problem));
    }
    if gateway.listeners.is_empty() {
        let sentence = match gateway.problems.is_empty() {
            true => format!("no manager has a gateway: {TURN_ON}"),
            false => "no manager has a gateway yet".to_owned(),
        };
        output.print_result(&sentence, &gateway)?;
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
    let public = match patterns.is_empty() {
        true => "no agent may take calls without a token".into(),
        false => format!(
            "agents that may take calls without a token: {}",
            patterns.join(", ")
        ),
    };
    let hosts: Vec<_> = policy.hosts.iter().flatten().map(ToString::to_string).collect();
    let hosts = (!hosts.is_empty()).then(|| format!("hosts that agents may use: {}", hosts.join(", ")));
    let clauses = [Some(public), hosts, policy.tcp.as_ref().map(tcp::describe)];
    Vec::from_iter(clauses.into_iter().flatten()).join("; ")
}

fn public(policy: &mut GatewayPolicy) -> &mut Vec<NamePattern> {
    &mut policy.public
}

fn hosts(policy: &mut GatewayPolicy) -> &mut Vec<HostPattern> {
    policy.hosts.get_or_insert_default()
}

/// Adds patterns to one list of the policy, or removes them.
async fn change_policy<P: Clone + PartialEq + Display>(
    context: &Context,
    list: fn(&mut GatewayPolicy) -> &mut Vec<P>,
    patterns: &[P],
    allow: bool,
) -> Result<(), CliError> {
    edit_policy(context, |policy| {
        let list = list(policy);
        if let Some(pattern) = patterns.iter().find(|one| !allow && !list.contains(one)) {
            return Err(unknown_pattern(pattern));
        }
        for pattern in patterns {
            list.retain(|known| known != pattern);
            list.extend(allow.then(|| pattern.clone()));
        }
        Ok(())
    })
    .await
}

fn unknown_pattern(pattern: &dyn Display) -> CliError {
    let next = "remove a pattern that `quorate gateway status` shows";
    CliError::usage(format!("the gateway's policy has no pattern `{pattern}`"), next)
}

/// Changes the policy, unless someone else changes it meanwhile.
async fn edit_policy(
    context: &Context,
    edit: impl FnOnce(&mut GatewayPolicy) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let gateway = context.client.gateway().await?;
    let mut policy = gateway.policy;
    edit(&mut policy)?;
    let changed = context
        .client
        .set_gateway_policy(&policy, Condition::Version(gateway.version))
        .await?;
    context.output.changed(&describe(&policy), &changed)
}

/// Looks up an agent if its spec exposes it. A failure is only a warning, because the command itself has succeeded.
///
/// It waits up to `wait` for the agent's certificates, and warns about those that are missing.
pub(super) async fn exposure(client: &Client, spec: &AgentSpec, wait: Duration) -> Option<ExposedAgent> {
    spec.expose.as_ref()?;
    let found = client.exposed_agent(&spec.name).await;
    let found = found.inspect_err(|error| {
        eprintln!(
            "warning: cannot get the agent's URL: {}",
            escaped(&error.to_string())
        )
    });
    let agent = certificates::await_pending(client, found.ok()?, wait).await;
    let of_certificates = agent.certificates.iter().filter_map(|one| match one.state {
        CertificateState::Pending => Some(format!(
            "the certificate of {} is pending, so clients reject that host for now; an admin can follow it with `quorate gateway certificates`",
            one.host
        )),
        _ => one.problem.clone(),
    });
    for problem in agent.problem.clone().into_iter().chain(of_certificates) {
        eprintln!("warning: {}", escaped(&problem));
    }
    Some(agent)
}

/// Prints where an agent is reached, and how to get a token for it.
pub(super) fn print_urls(agent: &ExposedAgent) -> Result<(), CliError> {
    let Some(url) = &agent.url else { return Ok(()) };
    let urls = agent.custom_urls.iter().chain([url]).chain(&agent.host_url);
    let urls: Vec<_> = urls.map(String::as_str).collect();
    print_lines(&format!("url: {}\n", urls.join(" or ")))?;
    if agent.auth == ExposeAuth::Token {
        print_lines(&format!(
            "calls need a token; create one with `quorate token create NAME --agent {}`\n",
            agent.name
        ))?;
    }
    Ok(())
}
