//! The metrics and their alert rules, as Prometheus takes them.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::Path,
    process::{Command, Stdio},
};

use quorate_client::api_types::CheckSet;
use quorate_runtime::telemetry::health;

use crate::support::{Cluster, runner::Runner, tools::installed};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/config/prometheus");

/// Runs a check of promtool, which must pass.
fn promtool(args: &[&str], input: impl Into<Stdio>) {
    let judged = Command::new(installed("promtool/bin/promtool"))
        .args(args)
        .current_dir(RULES)
        .stdin(input)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&judged.stdout) + String::from_utf8_lossy(&judged.stderr);
    assert!(judged.status.success(), "{said}");
}

#[test]
#[ignore = "make test-system: needs promtool"]
fn the_alert_rules_fire_when_they_should() {
    promtool(&["check", "rules", "alerts.yml"], Stdio::null());
    promtool(&["test", "rules", "alerts_test.yml"], Stdio::null());
}

/// A manager that is built with debug assertions reports no check that `CheckSet::CHECKS` lacks.
#[test]
fn every_health_check_has_a_rule_and_every_rule_a_test() {
    let [rules, tests] = ["alerts.yml", "alerts_test.yml"]
        .map(|name| fs::read_to_string(Path::new(RULES).join(name)).unwrap());
    let values = |key: &'static str| {
        rules
            .lines()
            .filter_map(move |line| line.trim().strip_prefix(key))
    };
    let covered: BTreeSet<_> = values("check: ").flat_map(str::split_whitespace).collect();
    let checks: BTreeSet<_> = CheckSet::CHECKS.iter().map(|(name, _)| *name).collect();
    assert_eq!(covered, checks);
    for alert in values("- alert: ") {
        assert!(
            tests.contains(&format!("alertname=\"{alert}\"")),
            "no test makes {alert} fire"
        );
    }
}

/// A rule about a metric that is not there never fires. promtool refuses names with other units than the base ones.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs promtool"]
async fn a_manager_shows_what_the_rules_ask_for_under_the_usual_names() {
    let cluster = Cluster::start(1).await;
    let _runner = Runner::start(&cluster, "box");
    let (client, mut shown) = (cluster.patient_client(0), String::new());
    let expected = [
        "\nquorate_has_quorum 1\n",
        "\nquorate_managers_healthy{role=\"voter\"} 1\n",
        "\nquorate_queue_length{queue=\"reads\"} 0\n",
        "\nquorate_queue_length{queue=\"proposals\"} 0\n",
        "\nquorate_build_info{",
        "\nquorate_health_problems{",
        "\nquorate_disk_size_bytes ",
        "\nquorate_certificate_end_seconds{",
        "\nquorate_container_cpu_cores{",
        "\nprocess_cpu_seconds_total ",
    ];
    cluster
        .eventually("all is measured", async || {
            shown = String::from_utf8_lossy(&client.get("/metrics").await.unwrap().body).into_owned();
            expected.iter().all(|line| shown.contains(line))
        })
        .await;
    let rules = fs::read_to_string(Path::new(RULES).join("alerts.yml")).unwrap();
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    for name in words.filter(|word| word.starts_with("quorate_") || word.starts_with("process_")) {
        let is_shown = [' ', '{']
            .iter()
            .any(|next| shown.contains(&format!("\n{name}{next}")));
        // These have a series only for an object that this cluster lacks. `tests/python/health` provokes each of them.
        let is_declared =
            health::ALL.iter().any(|gauge| gauge.0 == name) && shown.contains(&format!("# TYPE {name} "));
        // This manager has no Redis.
        assert!(
            is_shown || is_declared || name == quorate_runtime::telemetry::CACHE_CONNECTED,
            "{name}: {shown}"
        );
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, shown).unwrap();
    promtool(&["check", "metrics"], File::open(&file).unwrap());
}
