//! The benchmark of `sync` runs with small sizes, reports every figure, and removes its data. Times are not checked.

mod support;

use serde_json::Value;

const NGINX: &str = "../../target/nginx/bin/nginx";

fn values(report: &Value) -> Vec<f64> {
    let figures = report["figures"].as_array().unwrap();
    let values = figures.iter().map(|figure| figure["values"][0].as_f64());
    values
        .map(|value| value.unwrap_or_else(|| panic!("a figure has no value: {report}")))
        .collect()
}

#[test]
#[ignore = "make test-faults: takes long"]
fn every_row_of_sync_is_measured() {
    let report = support::report_of(&format!(
        "sync --rounds 1 --database-mib 2 --append-mib 2 --download-mb 2 --upload-mb 2 --agents 3 --pgbench-scale 1 --nginx {NGINX}"
    ));
    assert_eq!(values(&report).len(), 33, "{report}");
}

#[test]
#[ignore = "make test-faults: takes long"]
fn the_soak_reports_the_memory_of_each_manager() {
    let report = support::report_of("sync --only memory --minutes 1 --sample-seconds 10 --rate 10");
    let values = values(&report);
    assert_eq!(values.len(), 13, "{report}");
    let [first, second, third, writes] = [0, 3, 6, 10].map(|at| values[at]);
    assert!(first > 0.0 && second > 0.0 && third > 0.0, "{report}");
    assert!(writes > 0.0, "{report}");
}
