//! Converts an engine's container descriptions and events to Quorate's types.
//!
//! Only states that are known to mean that the process has exited are treated as an exit. Nothing is reported about a container
//! in an unrecognized state.

use std::collections::BTreeMap;

use super::{
    connection::responses::{Event, Inspection, NetworkSettings, Summary},
    switches::is_enabled,
};
use crate::model::{
    ContainerId, HealthStatus, Labels, Name, Networks, ObservedContainer, ObservedState, text::sanitize,
};

/// The events that are asked for.
pub(super) const EVENTS: [&str; 8] = [
    "start",
    "die",
    "stop",
    "pause",
    "unpause",
    "rename",
    "destroy",
    "health_status",
];

/// The events of networks that are asked for.
pub(super) const NETWORK_EVENTS: [&str; 2] = ["connect", "disconnect"];

/// An engine's ids are 64 characters; what is much longer is none.
const MAX_ID: usize = 128;

/// Characters that are kept of an image's name, and of an engine's words for a state.
const MAX_TEXT: usize = 512;

/// What an event adds to the container's labels.
const NOT_LABELS: [&str; 6] = ["image", "name", "exitCode", "execDuration", "signal", "oldName"];

/// What an event means.
#[derive(Debug)]
pub(super) enum Meaning {
    /// Something happened to the container with this id. What it is like now only the engine can say: an event may
    /// arrive late.
    Happened(String),
    /// As [`Self::Happened`]; and how it ended before says nothing of how it ends next.
    Started(String),
    /// As [`Self::Happened`]; and if it has ended, that was wanted.
    Stopped(String),
    /// The container was removed, and never runs again.
    Removed(ObservedContainer),
    /// It was connected to a network, or disconnected from one; it may be none of ours.
    Moved(String),
}

/// What an event means; `None` when it is none of ours.
pub(super) fn of_event(event: Event) -> Option<Meaning> {
    let actor = event.actor?;
    let mut told = actor.attributes.unwrap_or_default();
    if event.kind.as_deref() == Some("network") {
        return told
            .remove("container")
            .filter(|id| is_id(id))
            .map(Meaning::Moved);
    }
    let container = actor.id.filter(|id| is_id(id))?;
    if !is_enabled(&container, &told) {
        return None;
    }
    let action = event.action?;
    if action == "stop" {
        // It follows the death, whatever the process ended with.
        return Some(Meaning::Stopped(container));
    }
    if action == "start" {
        return Some(Meaning::Started(container));
    }
    if action != "destroy" {
        // The health is told behind the word for it.
        let asked = EVENTS.iter().any(|word| action.starts_with(word));
        return asked.then_some(Meaning::Happened(container));
    }
    let name = told.remove("name").unwrap_or_default();
    let image = told.remove("image").unwrap_or_default();
    told.retain(|key, _| !NOT_LABELS.contains(&key.as_str()));
    let found = found(
        container,
        &name,
        image,
        told,
        ObservedState::Dead,
        "removed".into(),
    );
    Some(Meaning::Removed(found))
}

/// What an engine's word for a container's state stands for, if it is known: `ended` for what has no process.
fn state_of(word: &str, ended: ObservedState) -> Option<ObservedState> {
    match word {
        "running" => Some(ObservedState::Running),
        "paused" => Some(ObservedState::Paused),
        // The last one is Podman's; its `stopping` and `initialized` are none of these.
        "created" | "restarting" | "removing" | "exited" | "dead" | "stopped" => Some(ended),
        _ => None,
    }
}

/// A container of a list: its id, and what is known of it. `None` when it is none of ours.
pub(super) fn of_summary(summary: Summary) -> Option<(String, Option<ObservedContainer>)> {
    let container = summary.id.filter(|id| is_id(id))?;
    let labels = summary.labels.filter(|labels| is_enabled(&container, labels))?;
    let word = summary.state.unwrap_or_default();
    let Some(state) = state_of(&word, ObservedState::NotRunning) else {
        return Some((container, None));
    };
    let name = own_name(summary.names);
    let detail = summary.status.filter(|status| !status.is_empty()).unwrap_or(word);
    let image = summary.image.unwrap_or_default();
    // A paused container's words leave its health out.
    let health = (state == ObservedState::Running).then(|| health_in(&detail));
    let in_order = exit_code_in(&detail).is_some_and(ended_in_order);
    let found = found(container.clone(), &name, image, labels, state, detail);
    let found = ObservedContainer {
        in_order,
        networks: found.networks.or(names(summary.network_settings)),
        health: found.health.or(health),
        ..found
    };
    Some((container, Some(found)))
}

/// An inspected container; `None` when it is none of ours, or in a state that is not known here.
pub(super) fn of_inspection(inspection: Inspection) -> Option<ObservedContainer> {
    let container = inspection.id.filter(|id| is_id(id))?;
    let config = inspection.config?;
    let labels = config.labels.filter(|labels| is_enabled(&container, labels))?;
    let told = inspection.state?;
    let word = told.status?;
    let state = state_of(&word, ObservedState::Dead)?;
    let health = told.health.and_then(|health| health.status).unwrap_or_default();
    let status = match health.as_str() {
        "starting" => HealthStatus::Starting,
        "healthy" => HealthStatus::Healthy,
        "unhealthy" => HealthStatus::Unhealthy,
        _ => HealthStatus::Unchecked,
    };
    let exited = word == "exited";
    let detail = match (state, status, told.exit_code) {
        (ObservedState::Dead, _, Some(code)) => format!("{word} ({code})"),
        (ObservedState::Dead, ..) | (_, HealthStatus::Unchecked, _) => word,
        _ => format!("{word} ({health})"),
    };
    let name = inspection.name.unwrap_or_default();
    let image = config.image.unwrap_or_default();
    let found = found(container, &name, image, labels, state, detail);
    Some(ObservedContainer {
        in_order: exited && told.exit_code.is_some_and(ended_in_order),
        networks: found.networks.or(names(inspection.network_settings)),
        health: found.health.or(Some(status)),
        ..found
    })
}

/// The health in a list's words, such as `Up 2 minutes (unhealthy)`.
fn health_in(words: &str) -> HealthStatus {
    match words.rsplit_once('(').map(|(_, end)| end) {
        Some("healthy)") => HealthStatus::Healthy,
        Some("unhealthy)") => HealthStatus::Unhealthy,
        Some("health: starting)") => HealthStatus::Starting,
        _ => HealthStatus::Unchecked,
    }
}

/// The exit code in a list's words, such as `Exited (137) 3 minutes ago`.
fn exit_code_in(words: &str) -> Option<i64> {
    let (code, _) = words.strip_prefix("Exited (")?.split_once(')')?;
    code.parse().ok()
}

/// Whether a process that ended with this code did so without an error, or because somebody asked it to: 128 and
/// the number of the signal stand for SIGINT and SIGTERM.
fn ended_in_order(code: i64) -> bool {
    matches!(code, 0 | 130 | 143)
}

fn names(settings: Option<NetworkSettings>) -> Option<Networks> {
    let networks = settings?.networks?;
    Some(Networks::lenient(networks.into_keys()))
}

/// A container without what only lists and inspections tell. The dead have no health, and are on no network.
fn found(
    container: String,
    name: &str,
    image: String,
    labels: BTreeMap<String, String>,
    state: ObservedState,
    detail: String,
) -> ObservedContainer {
    let name = fitting(name, &container);
    let ended = matches!(state, ObservedState::Dead | ObservedState::NotRunning);
    let (labels, labels_left_out) = Labels::lenient(labels);
    let short = |text: &str| sanitize(text, MAX_TEXT);
    ObservedContainer {
        id: ContainerId(rand::random()),
        container,
        name,
        image: short(&image),
        labels,
        labels_left_out,
        networks: ended.then(Networks::default),
        health: ended.then_some(HealthStatus::Unchecked),
        state,
        in_order: false,
        detail: short(&detail),
    }
}

fn is_id(id: &str) -> bool {
    (1..=MAX_ID).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_alphanumeric())
}

/// A container's own name. A list also has the aliases that `docker run --link` gives it, such as `/web/database`.
pub(super) fn own_name(names: Option<Vec<String>>) -> String {
    let own = names
        .into_iter()
        .flatten()
        .min_by_key(|name| name.matches('/').count());
    own.unwrap_or_default()
}

/// An engine's name for a container made to fit our rule for names.
fn fitting(theirs: &str, container: &str) -> Name {
    let kept: String = theirs
        .trim_start_matches('/')
        .chars()
        .map(|c| match c.to_ascii_lowercase() {
            c @ ('a'..='z' | '0'..='9' | '.' | '_' | '-') => c,
            _ => '-',
        })
        .take(63)
        .collect();
    let edges = |c: char| !c.is_ascii_alphanumeric();
    let short: String = container.chars().take(12).collect();
    kept.trim_matches(edges).parse().unwrap_or_else(|_| {
        let instead = format!("container-{}", short.to_ascii_lowercase());
        // Letters, digits and a dash, of which the last is a letter or a digit: see `is_id`.
        instead.parse().expect("an id makes a name")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(action: &str, labels: &[(&str, &str)]) -> Option<Meaning> {
        let attributes: BTreeMap<_, _> = labels.iter().copied().collect();
        let json = serde_json::json!({
            "Type": "container", "Action": action,
            "Actor": {"ID": "ab12", "Attributes": attributes},
        });
        of_event(serde_json::from_value(json).unwrap())
    }

    #[test]
    fn names_are_made_to_fit() {
        for (theirs, ours) in [
            ("/web_1", "web_1"),
            ("/Web.A", "web.a"),
            ("/_x_", "x"),
            ("/héllo wörld", "h-llo-w-rld"),
            ("/", "container-ab12"),
            ("", "container-ab12"),
        ] {
            assert_eq!(fitting(theirs, "ab12").as_str(), ours, "{theirs}");
        }
        assert_eq!(fitting(&"x".repeat(200), "ab12").len(), 63);
        assert_eq!(fitting(&format!("{}-y", "x".repeat(62)), "ab12").len(), 62);
    }

    /// A late `die` used to end whatever had been started since.
    #[test]
    fn an_event_has_the_engine_asked_and_only_a_removal_speaks_for_itself() {
        let ours = [
            ("quorate.enable", "true"),
            ("exitCode", "137"),
            ("name", "Web"),
            ("zone", "a"),
        ];
        for action in ["die", "pause", "unpause", "health_status: healthy"] {
            let meaning = event(action, &ours);
            assert!(
                matches!(&meaning, Some(Meaning::Happened(id)) if id == "ab12"),
                "{action}: {meaning:?}"
            );
        }
        assert!(matches!(event("start", &ours), Some(Meaning::Started(id)) if id == "ab12"));
        assert!(event("exec_create: sh", &ours).is_none());
        let Some(Meaning::Removed(found)) = event("destroy", &ours) else {
            panic!()
        };
        assert_eq!(
            (found.state, found.detail.as_str()),
            (ObservedState::Dead, "removed")
        );
        assert_eq!(found.name.as_str(), "web");
        let labels: Vec<_> = found.labels.iter().collect();
        assert_eq!(labels, [("quorate.enable", "true"), ("zone", "a")]);
    }

    #[test]
    fn the_alias_of_a_link_is_not_the_name() {
        let json = serde_json::json!({
            "Id": "ab12", "Names": ["/app/database", "/db"], "State": "running", "Labels": {"quorate.enable": "true"},
        });
        let (_, found) = of_summary(serde_json::from_value(json).unwrap()).unwrap();
        assert_eq!(found.unwrap().name.as_str(), "db");
    }

    /// Whoever was stopped on purpose was `lost`, as if somebody missed it.
    #[test]
    fn an_end_in_order_is_told_from_one_that_is_not() {
        let labels = serde_json::json!({"quorate.enable": "true"});
        let listed = |status: &str| {
            let json = serde_json::json!({
                "Id": "ab12", "Names": ["/w"], "State": "exited", "Status": status, "Labels": labels,
            });
            let (_, found) = of_summary(serde_json::from_value(json).unwrap()).unwrap();
            found.unwrap().in_order
        };
        let inspected = |status: &str, code: i64| {
            let json = serde_json::json!({
                "Id": "ab12", "Name": "/w", "State": {"Status": status, "ExitCode": code}, "Config": {"Labels": labels},
            });
            of_inspection(serde_json::from_value(json).unwrap())
                .unwrap()
                .in_order
        };
        for (code, in_order) in [(0, true), (130, true), (143, true), (1, false), (137, false)] {
            let status = format!("Exited ({code}) 3 minutes ago");
            assert_eq!(listed(&status), in_order, "{code}");
            assert_eq!(inspected("exited", code), in_order, "{code}");
        }
        assert!(!listed("Created") && !inspected("created", 0) && !inspected("running", 0));
        // With another code it was in order all the same if somebody stopped it; that it was removed says nothing.
        let ours = [("quorate.enable", "true"), ("exitCode", "0")];
        assert!(matches!(event("stop", &ours), Some(Meaning::Stopped(id)) if id == "ab12"));
        assert!(matches!(event("destroy", &ours), Some(Meaning::Removed(found)) if !found.in_order));
    }

    #[test]
    fn what_is_not_labelled_is_not_ours() {
        assert!(event("die", &[]).is_none());
        assert!(event("die", &[("quorate.enable", "false")]).is_none());
    }

    #[test]
    fn a_network_tells_which_container_moved() {
        let event = |container: &str| {
            let json = serde_json::json!({
                "Type": "network", "Action": "connect",
                "Actor": {"ID": "ff00", "Attributes": {"container": container, "name": "inner", "type": "bridge"}},
            });
            of_event(serde_json::from_value(json).unwrap())
        };
        assert!(matches!(event("ab12"), Some(Meaning::Moved(id)) if id == "ab12"));
        assert!(event("../x").is_none() && event("").is_none());
    }

    #[test]
    fn a_list_tells_networks_and_health_of_the_living() {
        let told = |state: &str, status: &str| {
            let json = serde_json::json!({
                "Id": "ab12", "Names": ["/w"], "State": state, "Status": status,
                "Labels": {"quorate.enable": "true"},
                "NetworkSettings": {"Networks": {"b": {}, "a": {}}},
            });
            let (_, found) = of_summary(serde_json::from_value(json).unwrap()).unwrap();
            let found = found.unwrap();
            let networks = found
                .networks
                .map(|networks| networks.iter().collect::<Vec<_>>().join(","));
            (networks.unwrap(), found.health)
        };
        for (status, health) in [
            ("Up 3 minutes", HealthStatus::Unchecked),
            ("Up 3 seconds (health: starting)", HealthStatus::Starting),
            ("Up 3 minutes (healthy)", HealthStatus::Healthy),
            ("Up 3 minutes (unhealthy)", HealthStatus::Unhealthy),
        ] {
            assert_eq!(told("running", status), ("a,b".into(), Some(health)), "{status}");
        }
        assert_eq!(told("paused", "Up 3 minutes (Paused)"), ("a,b".into(), None));
        let dead = ("".into(), Some(HealthStatus::Unchecked));
        assert_eq!(told("exited", "Exited (0) 3 minutes ago"), dead);
    }

    /// One unknown word made the whole engine unreadable; others were taken for an end.
    #[test]
    fn only_what_is_known_to_be_an_end_is_one() {
        use ObservedState::{Dead, NotRunning, Paused, Running};
        for (word, in_a_list, asked) in [
            ("running", Some(Running), Some(Running)),
            ("paused", Some(Paused), Some(Paused)),
            ("exited", Some(NotRunning), Some(Dead)),
            ("created", Some(NotRunning), Some(Dead)),
            ("stopped", Some(NotRunning), Some(Dead)),
            ("stopping", None, None),
            ("initialized", None, None),
            ("hibernating", None, None),
            ("", None, None),
        ] {
            let labels = serde_json::json!({"quorate.enable": "true"});
            let summary = serde_json::json!({
                "Id": "ab12", "Names": ["/w"], "State": word, "Labels": labels, "Created": "2024-01-01T00:00:00Z",
                "HostConfig": null, "NetworkSettings": {"Networks": null}, "Mounts": [{"Type": "quantum"}],
            });
            let (id, found) = of_summary(serde_json::from_value(summary).unwrap()).unwrap();
            assert_eq!(
                (id.as_str(), found.map(|found| found.state)),
                ("ab12", in_a_list),
                "{word:?}"
            );
            let inspection = serde_json::json!({
                "Id": "ab12", "Name": "/w", "Config": {"Labels": labels},
                "State": {"Status": word, "ExitCode": 137, "Health": {"Status": "radiant"}},
                "HostConfig": {"RestartPolicy": {"Name": "sometimes"}},
            });
            let found = of_inspection(serde_json::from_value(inspection).unwrap());
            assert_eq!(found.as_ref().map(|found| found.state), asked, "{word:?}");
            if word == "exited" {
                assert_eq!(found.unwrap().detail, "exited (137)");
            }
        }
    }
}
