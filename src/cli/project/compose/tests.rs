//! Compose files, from their text to specs and findings.

use std::fs;

use super::*;
use crate::project::spec::documents;

pub(super) fn files(directory: &Path, texts: &[&str]) -> Vec<(PathBuf, Value)> {
    let path = directory.join("compose.yaml");
    let parse = |text: &&str| (path.clone(), documents::parse(&path, text).unwrap().remove(0));
    texts.iter().map(parse).collect()
}

pub(super) fn variables() -> Variables {
    let all = [("TAG", "3"), ("COUNT", "2"), ("TRICKY", "a\nuser: root # '\"")];
    Variables::new(all.map(|(name, value)| (name.into(), value.into())).into())
}

fn agents(args: &ComposeOptions, directory: &Path, texts: &[&str]) -> Result<Vec<AgentSpec>, String> {
    let services = args.services(files(directory, texts), &mut variables());
    let services = services.map_err(|error| format!("{error:?}"))?.all;
    Ok(services.into_iter().map(|service| service.spec).collect())
}

fn project(texts: &[&str]) -> Result<Vec<AgentSpec>, String> {
    agents(&ComposeOptions::default(), Path::new("/shop"), texts)
}

fn service(keys: &str) -> Result<Value, String> {
    project(&[&format!("services: {{web: {{image: app, {keys}}}}}")]).map(|all| json!(all[0]))
}

#[test]
fn a_service_becomes_the_spec_that_means_the_same() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(
        directory.path().join("a.env"),
        "\u{feff}FILE=a$TAG\r\nBOTH=file\r\nUNSET=file\r\n",
    )
    .unwrap();
    fs::write(directory.path().join("raw.env"), "RAW='$TAG'\n").unwrap();
    let text = r#"
version: "3.9"
name: shop
x-base: &base {restart: unless-stopped, init: true}
services:
  Web:
    <<: *base
    image: python:${TAG}-slim
    command: python -c 'print("$$HOME")'
    env_file: [a.env, {path: raw.env, format: raw}, {path: missing.env, required: false}]
    environment: {BOTH: 1.10, TAG: , UNSET: , TEXT: $TRICKY, PROJECT: $COMPOSE_PROJECT_NAME}
    labels: [tier=web, empty]
    user: "1000:1000"
    working_dir: /app
    ports: ["127.0.0.1:8080:80", {target: 443, published: "8443"}, 53/udp]
    expose: [80, 90-91]
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    healthcheck: {test: a || b, interval: 1500ms, retries: 5, start_period: 10s}
    deploy:
      replicas: ${COUNT}
      resources: {limits: {cpus: "0.5", memory: 512M}}
      update_config: {parallelism: 2, failure_action: pause}
    x-quorate: {checkpoint: {directory: true, every: 1m}, env: {MORE: 2.50}}
"#;
    let expected = json!({
        "name": "shop-web", "image": "python:3-slim", "args": ["python", "-c", "print(\"$HOME\")"], "replicas": 2,
        "env": {"FILE": "a3", "RAW": "'$TAG'", "BOTH": "1.10", "TAG": "3", "TEXT": "a\nuser: root # '\"",
            "PROJECT": "shop", "MORE": "2.50"},
        "labels": {"tier": "web", "empty": "", "compose.project": "shop"},
        "user": "1000", "working_dir": "/app", "ports": [80, 443, 90, 91], "restart": "always",
        "stop_signal": "INT", "stop_grace_seconds": 90,
        "health": {"kind": "exec", "command": ["/bin/sh", "-c", "a || b"], "interval_seconds": 2,
            "timeout_seconds": 30, "failures": 5, "grace_seconds": 10},
        "resources": {"cpu_millis": 500, "memory_bytes": 512 << 20},
        "update": {"max_parallel": 2, "on_failure": "pause"},
        "checkpoint": {"directory": true, "every_seconds": 60},
    });
    let found = agents(&ComposeOptions::default(), directory.path(), &[text]).unwrap();
    assert_eq!(found, [serde_json::from_value::<AgentSpec>(expected).unwrap()]);
}

#[test]
fn each_spelling_of_a_setting_is_understood() {
    for (keys, field, expected) in [
        ("", "/restart", json!("never")),
        ("restart: 'on-failure:3'", "/restart", json!("on_failure")),
        (
            "restart: no, deploy: {restart_policy: {condition: any}}",
            "/restart",
            json!("always"),
        ),
        ("scale: 3", "/replicas", json!(3)),
        ("cpus: 2", "/resources/cpu_millis", json!(2000)),
        ("mem_limit: 1.5g", "/resources/memory_bytes", json!(3 << 29)),
        ("mem_reservation: 1g", "/resources/memory_bytes", json!(0)),
        (
            "entrypoint: /bin/a -x, command: [1.10]",
            "/command",
            json!("/bin/a"),
        ),
        (
            "entrypoint: /bin/a -x, command: [1.10]",
            "/args",
            json!(["-x", "1.10"]),
        ),
        ("entrypoint: '', command: [my app]", "/command", json!("my app")),
        (
            "healthcheck: {test: [CMD, sleep, 0.10]}",
            "/health/command",
            json!(["sleep", "0.10"]),
        ),
        ("healthcheck: {test: [NONE]}", "/health", Value::Null),
        ("healthcheck: {test: a, disable: true}", "/health", Value::Null),
        (
            "environment: [A=1, A=b=c, TAG]",
            "/env",
            json!({"A": "b=c", "TAG": "3"}),
        ),
        (
            "user: '${NOBODY:-}', privileged: false, volumes: []",
            "/user",
            Value::Null,
        ),
    ] {
        assert_eq!(service(keys).unwrap().pointer(field), Some(&expected), "{keys}");
    }
}

#[test]
fn an_invalid_value_is_rejected_with_its_key() {
    for (keys, expected) in [
        ("scale: 2, deploy: {replicas: 3}", "web.scale: differs"),
        ("scale: -1", "web.scale: `-1` is not"),
        ("deploy: {replicas: 0}", "quorate agent stop"),
        ("profiles: [debug]", "there is none to apply"),
        ("command: a && b", "needs a shell"),
        ("entrypoint: []", "nothing to run"),
        ("stop_grace_period: 10", "is not a duration"),
        ("healthcheck: {test: [curl]}", "healthcheck.test: write"),
        ("deploy: 3", "web.deploy: expected a map"),
        ("ports: ['80:http']", "is not a port"),
        ("env_file: missing.env", "cannot read /shop/missing.env"),
        (
            "user: '${WHO:?choose one}'",
            "`services.web.user`: the required variable WHO",
        ),
        ("ports: ['80:90-91']", "is not a port"),
        ("volumes: ['a:b:c:d']", "is not a mount"),
        ("depends_on: [web]", "leads to a cycle"),
        (
            "depends_on: {db: {condition: up}}",
            "is not one of service_started",
        ),
        ("secrets: [key]", "secrets.key: is not defined"),
        ("build: {contxt: .}", "did you mean `context`"),
        ("enviroment: {}", "did you mean `environment`"),
        ("deploy: {replica: 2}", "did you mean `replicas`"),
    ] {
        let error = service(keys).unwrap_err();
        assert!(error.contains(expected), "{keys}: {error}");
    }
    assert!(
        project(&["services: {web: {}}"])
            .unwrap_err()
            .contains("web.image: is missing")
    );
}

#[test]
fn every_key_that_is_not_honoured_is_named() {
    let text = "include: [other.yaml]\nservices:\n  db: {image: db, volumes_from: [web], cap_drop: [ALL]}\n  \
        web: {image: app, dns: [192.0.2.1], build: {ssh: [default]}, \
        deploy: {resources: {limits: {pids: 5}, reservations: {cpus: 1}}}}";
    let (mut args, mut report, directory) =
        (ComposeOptions::default(), Report::default(), Path::new("/shop"));
    args.translate(files(directory, &[text]), &mut variables(), &mut report)
        .unwrap();
    let mut keys = Vec::from_iter(
        report
            .findings
            .iter()
            .map(|(_, line)| line.split(':').next().unwrap()),
    );
    keys.sort_unstable();
    let expected = [
        "include",
        "services.db.cap_drop",
        "services.db.volumes_from",
        "services.web.build.ssh",
        "services.web.deploy.resources.limits.pids",
        "services.web.deploy.resources.reservations.cpus",
        "services.web.dns",
    ];
    assert_eq!(keys, expected);
    let error = project(&[text]).unwrap_err();
    assert!(
        keys[..3].iter().all(|key| error.contains(key)) && !error.contains("services.web"),
        "{error}"
    );
    args.ignore_unsupported = true;
    assert_eq!(agents(&args, directory, &[text]).unwrap().len(), 2);
}

#[test]
fn an_unset_variable_does_not_erase_a_password() {
    let error = service("environment: {PASSWORD: $ABSENT}").unwrap_err();
    assert!(error.contains("no value for $ABSENT"), "{error}");
    let optional = service("environment: {PASSWORD: '${ABSENT:-}'}").unwrap();
    assert_eq!(optional["env"]["PASSWORD"], "");
}

#[test]
fn values_over_the_limits_of_a_spec_are_fitted() {
    let spec = service(
        "stop_grace_period: 2h, healthcheck: {test: a, interval: 5s, retries: 120, start_period: 90m}",
    )
    .unwrap();
    let found = ["failures", "interval_seconds", "grace_seconds"].map(|field| &spec["health"][field]);
    assert_eq!(json!(found), json!([100, 6, 3600]));
    assert_eq!(spec["stop_grace_seconds"], 3600);
}

#[test]
fn a_later_file_overrides_an_earlier_one() {
    let merged = project(&[
        "services: {web: {image: app, command: [a, b], environment: [A=1, B=1], expose: [80]}}",
        "services: {web: {command: [c], environment: {B: 2}, expose: [81], image: }}",
    ]);
    let whole = service("command: [c], environment: {A: 1, B: 2}, expose: [80, 81]");
    assert_eq!(json!(merged.unwrap()[0]), whole.unwrap());
}

#[test]
fn the_project_and_its_profiles_select_the_agents() {
    let text = "services: {a: {image: x}, b: {image: x, profiles: [debug]}}";
    let names = |args: &ComposeOptions| {
        let all = agents(args, Path::new("/My App.v2"), &[text]).unwrap();
        Vec::from_iter(all.iter().map(|spec| spec.name.to_string()))
    };
    assert_eq!(names(&ComposeOptions::default()), ["myappv2-a"]);
    let args = ComposeOptions {
        project_name: Some("test".into()),
        profile: vec!["debug".into()],
        ..ComposeOptions::default()
    };
    assert_eq!(names(&args), ["test-a", "test-b"]);
    assert!(project(&["services: {a: {image: x}, b: {image: x, scale: 0}}"]).is_err());
}

#[test]
fn a_service_of_another_profile_is_still_declared() {
    let text = "services: {web: {image: a}, Debug: {image: a, profiles: [dev]}}";
    let files = files(Path::new("/shop"), &[text]);
    let services = ComposeOptions::default()
        .services(files, &mut variables())
        .unwrap();
    let declared = ["shop-web", "shop-debug", "shop-old"].map(|name| services.declares(name));
    assert_eq!(declared, [true, true, false]);
}
