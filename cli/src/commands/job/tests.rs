//! Tests for the display of job progress and metrics.

use super::*;

#[test]
fn progress_shows_the_stage_or_the_blocking_job() {
    let progress = |stage: &str, (done, total), waits_for: &str| v1::JobProgress {
        stage: stage.to_owned(),
        done,
        total,
        rows: 4_000,
        waits_for: waits_for.to_owned(),
        node: "n2".to_owned(),
    };
    assert_eq!(
        stage_text(&progress("trees", (12, 50), "")),
        "trees: 12 of 50, 4000 rows"
    );
    assert_eq!(stage_text(&progress("reading", (0, 0), "")), "reading, 4000 rows");
    assert_eq!(
        stage_text(&progress("predicting", (1_024, 4_000), "")),
        "predicting: 1024 of 4000 rows"
    );
    assert_eq!(
        stage_text(&progress("waiting", (0, 0), "nightly")),
        "waits for job nightly on n2"
    );
}

#[test]
fn prefixed_values_are_split_from_metrics() {
    let all = BTreeMap::from([
        ("auc".to_owned(), 0.75),
        ("values_kept:merchant".to_owned(), 283.0),
        ("chosen:eta".to_owned(), 0.1),
    ]);
    let (cut, metrics) = split_by_prefix(&all, VALUES_KEPT);
    assert_eq!(cut, [("merchant".to_owned(), 283.0)].into());
    let (chosen, metrics) = split_by_prefix(&metrics, CHOSEN);
    assert_eq!(chosen, [("eta".to_owned(), 0.1)].into());
    assert_eq!(metrics.keys().collect::<Vec<_>>(), ["auc"]);
}
