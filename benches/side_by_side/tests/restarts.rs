//! The benchmark of restarts runs with small sizes, reports every figure, and removes its data. Times are not checked.

mod support;

#[test]
#[ignore = "make test-faults: takes long"]
fn every_figure_of_restarts_is_measured() {
    // The tests must not need rsync.
    let report = support::report_of(
        "restarts --rounds 1 --mib 2 --files 20 --move-mib 2 --packages 20 --output-mib 1 --rsync false",
    );
    let figures = report["figures"].as_array().unwrap();
    assert_eq!(figures.len(), 25, "{report}");
    assert!(
        figures.iter().all(|figure| figure["values"][0].is_number()),
        "{report}"
    );
}
