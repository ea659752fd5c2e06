//! The commands that change which agents may expose `tcp`, and on which ports.

use super::unknown_pattern;
use crate::{
    CliError,
    model::{Cidr, GatewayPolicy, NamePattern, TcpPolicy, TcpRule},
};

pub(super) fn range(text: &str) -> Result<(u16, u16), &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.trim().parse().ok().zip(last.trim().parse().ok());
    range
        .filter(|(first, last)| 0 < *first && first <= last)
        .ok_or("write it as `7500-7599`, with ports from 1 to 65535")
}

pub(super) fn set_ports(policy: &mut GatewayPolicy, (first, last): (u16, u16)) -> Result<(), CliError> {
    let tcp = policy.tcp.get_or_insert_default();
    (tcp.first_port, tcp.last_port) = (first, last);
    Ok(())
}

/// Without networks, an existing rule keeps its own. A command that omits `--from` has not asked for wider access.
pub(super) fn allow(
    policy: &mut GatewayPolicy,
    patterns: Vec<NamePattern>,
    from: &[Cidr],
) -> Result<(), CliError> {
    let rules = &mut policy.tcp.get_or_insert_default().allow;
    for agents in patterns {
        match rules.iter_mut().find(|rule| rule.agents == agents) {
            Some(_) if from.is_empty() => {}
            Some(rule) => rule.from = from.to_vec(),
            None => rules.push(TcpRule {
                agents,
                from: from.to_vec(),
            }),
        }
    }
    Ok(())
}

pub(super) fn disallow(policy: &mut GatewayPolicy, patterns: &[NamePattern]) -> Result<(), CliError> {
    let rules = &mut policy.tcp.get_or_insert_default().allow;
    if let Some(pattern) = patterns
        .iter()
        .find(|one| rules.iter().all(|rule| rule.agents != **one))
    {
        return Err(unknown_pattern(pattern));
    }
    rules.retain(|rule| !patterns.contains(&rule.agents));
    Ok(())
}

pub(super) fn describe(tcp: &TcpPolicy) -> String {
    let rules = tcp.allow.iter().map(|rule| match rule.from.as_slice() {
        [] => rule.agents.to_string(),
        from => format!(
            "{} (from {})",
            rule.agents,
            Vec::from_iter(from.iter().map(Cidr::to_string)).join(" and ")
        ),
    });
    let rules = Some(Vec::from_iter(rules).join(", ")).filter(|text| !text.is_empty());
    format!(
        "agents that may take TCP connections on ports {}-{}: {}",
        tcp.first_port,
        tcp.last_port,
        rules.as_deref().unwrap_or("none")
    )
}
