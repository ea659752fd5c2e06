//! The benchmark of namespaces runs with small sizes, reports every figure, and removes its data. Times are not checked.

mod support;

use serde_json::Value;

#[test]
#[ignore = "make test-system: benchmarks"]
fn every_figure_of_namespaces_is_measured() {
    let report = support::report_of("namespaces --turns 1 --small 2 --large 20");
    let figures = report["figures"].as_array().unwrap();
    assert_eq!(figures.len(), 12, "{report}");
    let is_measured = |figure: &Value| figure["values"][0].as_f64().is_some_and(|value| value > 0.0);
    assert!(figures.iter().all(is_measured), "{report}");
}
