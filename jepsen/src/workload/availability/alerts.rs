//! Scrapes the managers as Prometheus would, and evaluates the shipped alert rules over those samples.
//!
//! The evaluator is [`promtool test rules`](https://prometheus.io/docs/prometheus/latest/configuration/unit_testing_rules/).
//! The generated test expects no alert at any time, so its failures list the alerts that fire.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::sleep;

use crate::checker::alarms::{Alerts, SCRAPE_SECONDS};
use crate::workload::PlainClient;

const RULES: &str = include_str!("../../../../config/prometheus/alerts.yml");

/// Where `make tools` puts promtool.
const INSTALLED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/promtool/bin/promtool");

/// The final sample is repeated this often, so that the ranges of the rules move past the faults.
const REPEATS: u64 = 20 * 60 / SCRAPE_SECONDS;

/// Each sample's value is the time of its evaluation.
const QUERY: &str = r#"max by (alertname) (ALERTS{alertstate="firing"}) * time()"#;

#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Sample {
    Number(f64),
    /// A point in time, in seconds after the scrape. promtool's clock starts at 0, and does not jump with the cluster's.
    Time(f64),
}

/// The samples of all managers at one time, by series.
pub(super) type Scrape = BTreeMap<String, Sample>;

/// The path of promtool.
pub(crate) fn promtool() -> Result<&'static str> {
    let runs = |path: &&str| std::process::Command::new(path).arg("--version").output().is_ok();
    let found = [INSTALLED, "promtool"].into_iter().find(runs);
    found.context("the workload `availability` needs promtool: run `make tools`, or put it on the PATH")
}

pub(super) async fn scrape(managers: &[PlainClient]) -> Scrape {
    let mut samples = Scrape::new();
    let responses = join_all(managers.iter().map(|manager| manager.scrape())).await;
    for (node, response) in (1..).zip(responses) {
        let (date, text) = match response {
            Ok((date, text)) => (date, text + "\nup 1"),
            Err(_) => (UNIX_EPOCH, "up 0".to_owned()),
        };
        let now = date.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        samples.extend(text.lines().filter_map(|line| parse_sample(line, node, now)));
    }
    samples
}

/// The median of three scrapes. Repeating a single one would turn a passing state, such as a run that is starting, into a lasting one.
pub(super) async fn steady_scrape(managers: &[PlainClient]) -> Scrape {
    let mut all: BTreeMap<String, Vec<Sample>> = BTreeMap::new();
    for pause in [0, 1500, 1500] {
        sleep(Duration::from_millis(pause)).await;
        for (series, sample) in scrape(managers).await {
            let sorted = all.entry(series).or_default();
            sorted.insert(sorted.partition_point(|other| *other < sample), sample);
        }
    }
    all.into_iter()
        .filter_map(|(series, sorted)| Some((series, *sorted.get(1)?)))
        .collect()
}

/// Parses a line of `/metrics`, if a rule names its metric.
fn parse_sample(line: &str, node: u64, now: f64) -> Option<(String, Sample)> {
    let (series, value) = line.rsplit_once(' ')?;
    let value: f64 = value.parse().ok()?;
    let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
    let sample = if name.ends_with("_seconds") && value > 1e9 {
        Sample::Time(value - now)
    } else {
        Sample::Number(value)
    };
    RULES.contains(name).then(|| {
        (
            format!(r#"{name}{{job="quorate",instance="{node}",{labels}"#),
            sample,
        )
    })
}

fn input_series(scrapes: &[&Scrape]) -> Vec<Value> {
    let names: BTreeSet<_> = scrapes.iter().flat_map(|scrape| scrape.keys()).collect();
    let series = |name: &String| {
        let values = (0_u64..)
            .zip(scrapes)
            .map(|(step, scrape)| match scrape.get(name) {
                Some(Sample::Number(value)) => value.to_string(),
                Some(Sample::Time(ahead)) => (ahead + (step * SCRAPE_SECONDS) as f64).to_string(),
                None => "stale".to_owned(),
            });
        json!({"series": name, "values": values.collect::<Vec<_>>().join(" ")})
    };
    names.into_iter().map(series).collect()
}

/// Parses lines such as `got: {alertname="A"} 6E+01, {alertname="B"} 6E+01`.
fn parse_firing(output: &str) -> Option<BTreeMap<String, BTreeSet<u64>>> {
    let mut firing: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
    for sample in output.split("{alertname=\"").skip(1) {
        let (name, rest) = sample.split_once("\"} ")?;
        let second: f64 = rest.split([',', '\n']).next()?.parse().ok()?;
        firing.entry(name.to_owned()).or_default().insert(second as u64);
    }
    Some(firing)
}

/// Evaluates the rules over the run's scrapes, followed by repeats of `last`. The input of promtool stays in `dir`.
pub(super) async fn evaluate(dir: &Path, scrapes: &[Scrape], last: &Scrape) -> Result<Alerts> {
    let steps = scrapes.len() as u64;
    let all: Vec<_> = scrapes.iter().chain((0..=REPEATS).map(|_| last)).collect();
    let query = |step: u64| json!({"expr": QUERY, "eval_time": format!("{}s", step * SCRAPE_SECONDS)});
    let queries: Vec<_> = (0..steps).chain([steps + REPEATS]).map(query).collect();
    let interval = format!("{SCRAPE_SECONDS}s");
    let test = json!({
        "rule_files": ["alerts.yml"], "evaluation_interval": interval,
        "tests": [{"interval": interval, "input_series": input_series(&all), "promql_expr_test": queries}],
    });
    fs::write(dir.join("alerts.yml"), RULES)?;
    fs::write(dir.join("metrics.json"), format!("{test:#}"))?;
    let mut command = Command::new(promtool()?);
    command.args(["test", "rules", "metrics.json"]).current_dir(dir);
    let output = command.kill_on_drop(true).output().await?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    let firing = parse_firing(&text).unwrap_or_default();
    ensure!(
        output.status.success() || !firing.is_empty(),
        "promtool failed: {text:.500}"
    );
    let end = (steps + REPEATS) * SCRAPE_SECONDS;
    let remaining = firing.iter().filter(|(_, seconds)| seconds.contains(&end));
    let remaining = remaining.map(|(name, _)| name.clone()).collect();
    Ok(Alerts { firing, remaining })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "make test-system: needs promtool"]
    async fn the_shipped_rules_are_evaluated_over_scrapes() {
        // A manager is down for 150 s, and afterwards has a certificate that expires in a day.
        let scrape = |text: &str| -> Scrape {
            text.lines()
                .filter_map(|line| parse_sample(line, 1, 2e9))
                .collect()
        };
        let last = scrape("up 1\nquorate_certificate_end_seconds{certificate=\"ca\"} 2000086400");
        let dir = tempfile::tempdir().unwrap();
        let alerts = evaluate(dir.path(), &vec![scrape("up 0"); 30], &last)
            .await
            .unwrap();
        assert_eq!(alerts.firing["QuorateManagerDown"].first(), Some(&120));
        assert_eq!(alerts.remaining, ["QuorateCertificateEnds"]);
    }
}
