//! Translates a service's ports, networks and host names.

use serde_json::Value;

use super::{
    keys::{Keys, Severity::Warning},
    service::Project,
    values::{external, is_true, list, named, port, texts},
};
use crate::model::{ContainerSpec, MAX_CONTAINER_ENTRIES, PublishedPort, is_container_host_name};

/// The most ports of a service, as in an agent's spec.
const MAX_PORTS: usize = 32;

/// Returns the TCP ports inside the container, of which the proxy uses the first, and records those to publish.
pub(super) fn ports(keys: &mut Keys<'_>, publish: &mut Vec<PublishedPort>) -> Vec<u16> {
    let mut all = Vec::new();
    for key in ["ports", "expose"] {
        let entries = keys.read(key, |entries| {
            list(entries).iter().map(port).collect::<Result<Vec<_>, _>>()
        });
        for entry in entries.unwrap_or_default() {
            for (offset, port) in (0..=u16::MAX).zip(entry.targets).take(MAX_CONTAINER_ENTRIES + 1) {
                if entry.is_tcp && !all.contains(&port) && all.len() <= MAX_PORTS {
                    all.push(port);
                }
                let published = PublishedPort {
                    port,
                    host_port: if entry.host_port == 0 {
                        0
                    } else {
                        entry.host_port + offset
                    },
                    host_ip: entry.host_ip.clone(),
                    udp: !entry.is_tcp,
                };
                if key == "ports" && !publish.contains(&published) && publish.len() <= MAX_CONTAINER_ENTRIES {
                    publish.push(published);
                }
            }
        }
    }
    if all.len() > MAX_PORTS {
        all.truncate(MAX_PORTS);
        let text =
            format!("only the first {MAX_PORTS} ports are declared; list those that the proxy needs first");
        keys.note(Warning, "ports", &text);
    }
    if publish.len() > MAX_CONTAINER_ENTRIES {
        publish.truncate(MAX_CONTAINER_ENTRIES);
        let text = format!("only the first {MAX_CONTAINER_ENTRIES} ports are published; use a smaller range");
        keys.note(Warning, "ports", &text);
    }
    all
}

/// Records the names by which others reach the service, and its external networks.
pub(super) fn names(
    project: &Project<'_>,
    service: &str,
    keys: &mut Keys<'_>,
    container: &mut ContainerSpec,
) {
    container.hostname = keys.text("hostname");
    if let Some(name) = container.hostname.take_if(|name| !is_container_host_name(name)) {
        keys.note(
            Warning,
            "hostname",
            &format!("`{name}` is not set; use letters, digits, `.` and `-`"),
        );
    }
    container.extra_hosts = keys.read("extra_hosts", extra_hosts).unwrap_or_default();
    let mut aliases = vec![service.to_owned()];
    aliases.extend(
        keys.text("container_name")
            .into_iter()
            .chain(container.hostname.clone()),
    );
    let mut networks = keys.read("networks", named).unwrap_or_default();
    if networks.is_empty() {
        networks.insert("default".into(), Value::Null);
    }
    for (name, options) in networks {
        let (key, definition) = (
            format!("networks.{name}"),
            &project.definitions["networks"][&name],
        );
        aliases.extend(texts(options["aliases"].clone()).unwrap_or_default());
        if let (true, own_name) = external(definition) {
            match own_name.unwrap_or(&name).parse() {
                Ok(network) => container.networks.push(network),
                Err(why) => keys.note(Warning, &key, &format!("is not connected, because {why}")),
            }
        } else if is_true(&definition["internal"]) {
            let text = "is not internal: all services share one network, and can reach what the image policy's network can";
            keys.note(Warning, &key, text);
        }
        let has_address = options
            .get("ipv4_address")
            .or(options.get("ipv6_address"))
            .is_some();
        let has_driver = definition["driver"]
            .as_str()
            .is_some_and(|driver| driver != "bridge");
        if has_address || has_driver || definition["ipam"].get("config").is_some() {
            keys.note(
                Warning,
                &key,
                "the engine chooses the driver and the addresses; refer to services by their names",
            );
        }
    }
    aliases.into_iter().for_each(|alias| add_alias(container, alias));
}

pub(super) fn add_alias(container: &mut ContainerSpec, alias: String) {
    if is_container_host_name(&alias) && !container.aliases.contains(&alias) {
        container.aliases.push(alias);
    }
}

/// Reads a map, or a list of `NAME:ADDRESS` or `NAME=ADDRESS`.
pub(super) fn extra_hosts(value: Value) -> Result<Vec<String>, String> {
    let entries = match value {
        Value::Object(all) => {
            let mut entries = Vec::new();
            for (name, addresses) in all {
                entries.extend(
                    texts(addresses)?
                        .iter()
                        .map(|address| format!("{name}:{address}")),
                );
            }
            entries
        }
        entries => texts(entries)?,
    };
    let plain = |entry: &String| entry.replacen('=', ":", 1).replace(['[', ']'], "");
    Ok(entries.iter().map(plain).collect())
}
