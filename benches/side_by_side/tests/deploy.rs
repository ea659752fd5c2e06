//! The deploy benchmark runs with small sizes, reports every figure, and removes its data. Times are not checked.

mod support;

#[test]
#[ignore = "make test-system: benchmarks"]
fn every_figure_of_deploys_is_measured() {
    // The tests must not need zstd.
    let report = support::report_of(
        "deploy --rounds 1 --bundle-mib 2 --state-mib 2 --crowd 3 --large-rounds 1 --zstd cat",
    );
    let figures = report["figures"].as_array().unwrap();
    assert_eq!(figures.len(), 23, "{report}");
    let restarts = figures
        .iter()
        .find(|figure| figure["name"] == "unchanged: restarts");
    assert_eq!(restarts.unwrap()["values"][0], 0.0, "{report}");
}
