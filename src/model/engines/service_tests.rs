//! The validation, the grants and the stored identity of container settings.

use serde_json::{Value, json};

use super::*;

fn spec(mut container: Value) -> AgentSpec {
    if container["project"].is_null() {
        container["project"] = json!("shop");
    }
    let spec = json!({"name": "web", "image": "app", "secrets": [{"name": "key"}], "container": container});
    serde_json::from_value(spec).unwrap()
}

#[test]
fn invalid_settings_are_rejected_with_their_field() {
    let mount = |kind: &str, source: &str, target: &str| json!({"mounts": [{"kind": kind, "source": source, "target": target}]});
    for (container, words) in [
        (json!({"project": "a.b"}), "must not contain a dot"),
        (json!({"aliases": ["a b"]}), "`container.aliases`"),
        (json!({"aliases": vec!["a"; 65]}), "at most 64"),
        (json!({"extra_hosts": ["db:x\ny"]}), "`container.extra_hosts`"),
        (json!({"publish": [{"port": 80, "host_ip": "all"}]}), "IP address"),
        (json!({"user": "app"}), "needs `container.as_image_user`"),
        (json!({"secrets": {"/run/secrets/a": "other"}}), "must be listed"),
        (
            json!({"secrets": {"/run/secrets/../../etc/passwd": "key"}}),
            "`..`",
        ),
        (mount("volume", "/etc", "/data"), "a volume's name"),
        (mount("volume", "data", "/.quorate"), "outside `/.quorate`"),
        (mount("host", "/a:/b", "/data"), "without `:`"),
        (mount("anonymous", "other", "/data"), "has no `source`"),
    ] {
        let error = spec(container).check().unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    let mut scaled = spec(json!({"publish": [{"port": 80}]}));
    scaled.replicas = 2;
    scaled.check().unwrap();
    scaled.container.as_mut().unwrap().publish[0].host_port = 80;
    assert_eq!(scaled.check(), Err(SpecError::Rule(ONE_REPLICA)));
}

#[test]
fn everything_that_reaches_beyond_the_project_needs_a_grant() {
    let mount = |kind: &str, options: Value| json!({"mounts": [{"kind": kind, "source": "s", "target": "/t", "driver_opts": options}]});
    for (container, expected) in [
        (
            json!({"aliases": ["web"], "secrets": {"/run/secrets/key": "key"}}),
            None,
        ),
        (mount("volume", json!({})), None),
        (json!({"secrets": {"/etc/passwd": "key"}}), Some(Grant::ImageUser)),
        (json!({"files": "0".repeat(64)}), Some(Grant::ImageUser)),
        (json!({"as_image_user": true}), Some(Grant::ImageUser)),
        (json!({"publish": [{"port": 80}]}), Some(Grant::Publish)),
        (json!({"networks": ["proxy"]}), Some(Grant::External)),
        (mount("named", json!({})), Some(Grant::External)),
        (mount("external", json!({})), Some(Grant::External)),
        (mount("host", json!({})), Some(Grant::HostPaths)),
        (mount("volume", json!({"device": "/"})), Some(Grant::HostPaths)),
        (json!({"cap_add": ["SYS_ADMIN"]}), Some(Grant::Privileges)),
        (json!({"privileged": true}), Some(Grant::Privileges)),
    ] {
        let found = spec(container.clone()).container.unwrap().needed_grants();
        assert_eq!(found, BTreeSet::from_iter(expected), "{container}");
    }
}

/// Running containers carry this id, so every later version must compute the same one.
#[test]
fn a_spec_keeps_its_id_and_its_encoding() {
    let spec = spec(json!({
        "aliases": ["web"],
        "publish": [{"port": 80, "host_port": 8080}],
        "mounts": [{"kind": "volume", "source": "data", "target": "/data"}],
    }));
    assert_eq!(spec.service_id().unwrap(), "web:8b157fe2938f8edd");
    let bytes = postcard::to_vec(&spec).unwrap();
    assert_eq!(postcard::from_bytes::<AgentSpec>(&bytes).unwrap(), spec);
}
