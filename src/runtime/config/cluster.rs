//! Cluster settings: the keys of a manager's configuration that can be stored in the cluster.
//!
//! They are one more layer: defaults < cluster < file < environment < flags. Values are text, written as for `--set`.

use std::collections::BTreeMap;

use super::{
    ConfigError, ManagerConfig, Origin, Problem,
    layers::{LocalLayers, has_key},
};
use crate::model::{Cidr, READMIT_SETTING, SUSPENDED_SETTING, Suspended};

/// The sections that all managers should agree on.
const SECTIONS: [&str; 7] = [
    "acme",
    "adoption",
    "backups",
    "discovery",
    "gateway",
    "rebalance",
    "telemetry",
];

/// Keys whose values are stored sealed, and never returned.
const SECRET_KEYS: &[&str] = &["backups.s3.secret_key", "telemetry.headers"];

/// Keys that only a manager's own configuration can set, because they name its programs and private files, or its ports for
/// runners.
const LOCAL_KEYS: &[&str] = &[
    "adoption.binary",
    "adoption.listen",
    "gateway.cert_file",
    "gateway.key_file",
];

const MAX_VALUE_BYTES: usize = 16 << 10;

fn section(key: &str) -> &str {
    key.split('.').next().unwrap_or(key)
}

/// Whether the cluster can store this key, if it exists.
fn is_storable(key: &str) -> bool {
    SECTIONS.contains(&section(key)) && !LOCAL_KEYS.contains(&key)
}

pub fn is_known_setting(key: &str) -> bool {
    [READMIT_SETTING, SUSPENDED_SETTING].contains(&key) || (is_storable(key) && has_key::<ManagerConfig>(key))
}

/// The settings that are a layer of the managers' configuration.
fn layer_of(settings: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut layer = settings.clone();
    layer.remove(READMIT_SETTING);
    layer.remove(SUSPENDED_SETTING);
    layer
}

pub fn is_secret_setting(key: &str) -> bool {
    SECRET_KEYS.contains(&key)
}

/// Checks that `settings`, on top of the defaults, are a valid configuration.
pub fn validate_settings(settings: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    let problem = |(key, value): (&String, &String)| {
        let reason = if key == READMIT_SETTING {
            if matches!(value.as_str(), "auto" | "manual") {
                return None;
            }
            "must be `auto` or `manual`".to_owned()
        } else if key == SUSPENDED_SETTING {
            let known = Suspended::ALL.map(Suspended::word);
            if value.split(',').all(|word| known.contains(&word)) {
                return None;
            }
            format!("must be some of `{}`", known.join(","))
        } else if !SECTIONS.contains(&section(key)) {
            format!(
                "is not a cluster setting; the cluster stores the sections {}, and `{READMIT_SETTING}`",
                SECTIONS.join(", ")
            )
        } else if !is_storable(key) {
            "can only be set in each manager's own configuration".to_owned()
        } else if value.len() > MAX_VALUE_BYTES {
            format!("is limited to {MAX_VALUE_BYTES} bytes")
        } else {
            return None;
        };
        Some(Problem {
            key: key.clone(),
            origin: None,
            reason,
        })
    };
    let problems: Vec<_> = settings.iter().filter_map(problem).collect();
    if !problems.is_empty() {
        return Err(ConfigError::Problems(problems));
    }
    // These are not the file of any manager, so its host name must not make them invalid.
    match over_defaults(layer_of(settings)) {
        Err(ConfigError::Problems(mut problems)) => {
            problems.retain(|problem| SECTIONS.contains(&section(&problem.key)) || problem.origin.is_some());
            problems.iter_mut().for_each(|problem| problem.origin = None);
            match problems.is_empty() {
                true => Ok(()),
                false => Err(ConfigError::Problems(problems)),
            }
        }
        other => other.map(drop),
    }
}

/// The networks in a valid value of `discovery.cidrs`.
pub fn scanned_networks(text: &str) -> Vec<Cidr> {
    let config = over_defaults([("discovery.cidrs".into(), text.into())].into());
    config.map(|config| config.discovery.cidrs).unwrap_or_default()
}

fn over_defaults(mut layer: BTreeMap<String, String>) -> Result<ManagerConfig, ConfigError> {
    // Each manager's own configuration decides whether it may scan loopback.
    layer.insert("destinations.loopback".into(), "true".into());
    LocalLayers::default().over(&layer, &origin())
}

fn origin() -> Origin {
    Origin::Flag("cluster settings".into())
}

/// A manager's configuration with the cluster's settings.
#[derive(Debug)]
pub struct Effective {
    pub config: ManagerConfig,
    /// The stored keys to which the manager's own configuration gives another value.
    pub overridden: Vec<String>,
    /// Why stored sections are ignored: they conflict with the manager's own configuration.
    pub conflict: Option<String>,
}

impl LocalLayers {
    /// Puts `stored` below these layers. `own` is their result without it.
    pub fn effective(&self, own: &ManagerConfig, stored: &BTreeMap<String, String>) -> Effective {
        let stored = layer_of(stored);
        let mut usable = stored.clone();
        let mut conflict = None;
        let config = loop {
            let error = match self.over::<ManagerConfig>(&usable, &origin()) {
                Ok(config) => break config,
                Err(error) => error,
            };
            conflict.get_or_insert_with(|| error.to_string().replace('\n', "; "));
            // One section that cannot be used must not turn off the others.
            let before = usable.len();
            if let ConfigError::Problems(problems) = &error {
                usable.retain(|key, _| problems.iter().all(|one| section(&one.key) != section(key)));
            }
            if usable.len() == before {
                break own.clone();
            }
        };
        Effective {
            config,
            overridden: self.overriding::<ManagerConfig>(&stored),
            conflict,
        }
    }

    /// The keys in these layers that the cluster could store instead.
    pub fn storable_keys(&self) -> Vec<String> {
        self.keys().into_iter().filter(|key| is_storable(key)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    fn stored(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let owned = pairs.iter().map(|(key, value)| ((*key).into(), (*value).into()));
        owned.collect()
    }

    fn effective(local: &[&str], pairs: &[(&str, &str)]) -> Effective {
        let sources = Sources::default().set(local.iter().copied());
        let (own, layers) = sources.load_with_layers::<ManagerConfig>().unwrap();
        layers.effective(&own, &stored(pairs))
    }

    #[test]
    fn a_flag_overrides_a_stored_one_even_if_it_is_the_default() {
        let found = effective(
            &["gateway.max_rate=1000", "gateway.domain=a.example"],
            &[
                ("gateway.max_rate", "5"),
                ("gateway.domain", "a.example"),
                ("gateway.max_per_client", "7"),
                ("runners.readmit", "auto"),
            ],
        );
        let gateway = &found.config.gateway;
        assert_eq!((gateway.max_rate, gateway.max_per_client), (1000, 7));
        assert_eq!(found.overridden, ["gateway.max_rate"]);
        assert_eq!(found.conflict, None);
    }

    #[test]
    fn the_packaged_file_overrides_nothing() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/manager.toml");
        let sources = Sources::default().file(Some(file));
        let (own, layers) = sources.load_with_layers::<ManagerConfig>().unwrap();
        let found = layers.effective(&own, &stored(&[("adoption.enabled", "true")]));
        assert!(found.config.adoption.enabled && found.overridden.is_empty());
        assert!(layers.storable_keys().is_empty());
    }

    #[test]
    fn a_conflict_in_one_section_leaves_the_others_in_force() {
        let found = effective(
            &["gateway.cert_file=c.pem", "gateway.key_file=k.pem"],
            &[("gateway.plain", "true"), ("adoption.at_once", "9")],
        );
        assert!(!found.config.gateway.plain);
        assert_eq!(found.config.adoption.at_once, 9);
        assert!(found.conflict.unwrap().contains("gateway.plain"));
    }

    #[test]
    fn invalid_settings_are_rejected_with_their_key() {
        validate_settings(&stored(&[("gateway.domain", "a.example")])).unwrap();
        let long = "x".repeat(MAX_VALUE_BYTES + 1);
        for (key, value, expected) in [
            ("gateway.domian", "a.example", "`gateway.domain`"),
            ("gateway.max_rate", "many", "whole number"),
            ("gateway.max_rate", "0", "at least 1"),
            ("gateway.domain", long.as_str(), "limited to"),
            ("adoption.binary", "/bin/sh", "own configuration"),
            ("runners.readmit", "yes", "`auto` or `manual`"),
            ("restore.suspended", "backup", "some of `backups,"),
            ("discovery.cidrs", "0.0.0.0/0", "not a valid scan plan"),
            ("rebalance.every", "often", "`rebalance.every`"),
            ("data_dir", "/tmp", "not a cluster setting"),
        ] {
            let error = validate_settings(&stored(&[(key, value)])).unwrap_err();
            let error = error.to_string();
            assert!(error.contains(key) && error.contains(expected), "{error}");
        }
    }
}
