//! Chooses the addresses on which a machine's manager listens, and those that it advertises.

use std::net::IpAddr;

use quorate_runtime::interfaces::{self, LocalAddress};
use toml::{Table, Value};

use super::{
    MachineOptions,
    host::{get, put},
};
use crate::{CliError, config::Address};

const API_PORT: u16 = 7400;

/// The key that makes a detected address follow the machine.
const INTERFACE: &str = "advertise_interface";

/// The sections of the manager's ports and their purposes, in the order of their numbers.
pub(super) const PORTS: [(&str, &str); 3] = [
    ("api", "the API"),
    ("peers", "other managers"),
    ("sessions", "runners"),
];

fn configured(values: &Table, section: &str, key: &str) -> Option<Address> {
    get(values, &format!("{section}.{key}"))?.as_str()?.parse().ok()
}

pub(super) fn listen(values: &Table, section: &str) -> Address {
    let default = (API_PORT..).zip(PORTS).find(|(_, (name, _))| *name == section);
    let default = Address::new("0.0.0.0", default.map_or(API_PORT, |(port, _)| port));
    configured(values, section, "listen").unwrap_or(default)
}

/// The address of a port for other machines.
pub(super) fn advertised(values: &Table, section: &str) -> Address {
    let address = configured(values, section, "advertise").unwrap_or_else(|| listen(values, section));
    let lost = address
        .host()
        .parse::<IpAddr>()
        .ok()
        .filter(|ip| !interfaces::is_local(*ip));
    let interface = get(values, INTERFACE).and_then(Value::as_str);
    match interface
        .zip(lost)
        .and_then(|(interface, ip)| interfaces::address_of(interface, ip))
    {
        Some(ip) => Address::new(ip.to_string(), address.port()),
        None => address,
    }
}

/// The address of a port for this machine. Loopback survives a change of address, and needs no NAT that loops back.
pub(super) fn local(values: &Table, section: &str) -> Address {
    let listen = listen(values, section);
    match listen.is_unspecified() {
        true => Address::new("127.0.0.1", listen.port()),
        false => advertised(values, section),
    }
}

fn parse(host: &str, port: u16) -> Result<Address, CliError> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let address = Address::new(host, port).to_string().parse::<Address>().ok();
    address
        .filter(|address| !address.is_unspecified())
        .ok_or_else(|| {
            CliError::usage(
                format!("`{host}` is not an address at which other machines can reach this one"),
                "pass an IP address or a host name, without a port, with --address",
            )
        })
}

/// Fills in the addresses of a manager's configuration. `is_new` says that the manager is in no cluster yet.
pub(super) fn configure(
    values: &mut Table,
    options: &MachineOptions,
    detected: Option<LocalAddress>,
    is_new: bool,
) -> Result<(), CliError> {
    let own = configured(values, "api", "advertise");
    // An address that was detected for an earlier cluster, or on the original of this machine, is detected again.
    let kept = own
        .as_ref()
        .filter(|_| !(is_new && values.contains_key(INTERFACE)));
    let host = match (&options.address, kept, detected) {
        (Some(given), ..) => {
            put(values, INTERFACE, None);
            given.clone()
        }
        (None, Some(kept), _) => kept.host().to_owned(),
        (None, None, Some(detected)) => {
            put(values, INTERFACE, Some(detected.interface.into()));
            detected.ip.to_string()
        }
        (None, None, None) => {
            return Err(CliError::usage(
                "cannot detect this machine's address",
                "pass the address at which other machines reach it with --address",
            ));
        }
    };
    let first = options
        .port
        .or(own.as_ref().map(Address::port))
        .unwrap_or(API_PORT);
    let address = parse(&host, first)?;
    let is_moved = own.as_ref().is_some_and(|own| *own != address) || options.port.is_some();
    for (offset, (section, _)) in (0..).zip(PORTS) {
        let everywhere = match address.host().parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => address.host(),
            Ok(IpAddr::V6(_)) => "::",
            // The firewall of a manager that has listened only on IPv4 may not cover IPv6.
            _ if !is_new && listen(values, section).host() == "0.0.0.0" => "0.0.0.0",
            _ => "::",
        };
        let [listen, advertise] =
            ["listen", "advertise"].map(|key| configured(values, section, key).filter(|_| !is_moved));
        let listen = listen.unwrap_or(Address::new(everywhere, first.saturating_add(offset)));
        let host = match listen.is_unspecified() || options.address.is_some() {
            true => address.host(),
            false => listen.host(),
        };
        let advertise = advertise.unwrap_or(Address::new(host, listen.port()));
        put(
            values,
            &format!("{section}.listen"),
            Some(listen.to_string().into()),
        );
        put(
            values,
            &format!("{section}.advertise"),
            Some(advertise.to_string().into()),
        );
    }
    Ok(())
}

/// The API and session addresses of the managers at the values of `--endpoint`.
pub(super) fn of_endpoints(endpoints: &[String]) -> Result<(Vec<String>, Vec<String>), CliError> {
    let both = |endpoint: &String| {
        let text = endpoint.trim_start_matches("https://").trim_end_matches('/');
        let api = text
            .parse::<Address>()
            .ok()
            .or_else(|| parse(text, API_PORT).ok())?;
        let sessions = Address::new(api.host(), api.port().checked_add(2)?);
        (!api.is_unspecified()).then(|| (api.to_string(), sessions.to_string()))
    };
    let checked = endpoints.iter().map(|endpoint| {
        both(endpoint).ok_or_else(|| {
            CliError::usage(
                format!("`{endpoint}` is not the address of a manager's API"),
                "pass it as `--endpoint HOST:7400`",
            )
        })
    });
    checked.collect()
}
