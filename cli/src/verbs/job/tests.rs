//! Tests for the display of job progress and metrics.

use super::*;

#[test]
fn people_read_how_far_a_job_is_and_for_whom_it_waits() {
    let progress = |stage: &str, (done, total), waits_for: &str| v1::JobProgress {
        stage: stage.to_owned(),
        done,
        total,
        rows: 4_000,
        waits_for: waits_for.to_owned(),
        node: "n2".to_owned(),
    };
    assert_eq!(
        doing_text(&progress("trees", (12, 50), "")),
        "trees: 12 of 50, 4000 rows"
    );
    assert_eq!(doing_text(&progress("reading", (0, 0), "")), "reading, 4000 rows");
    assert_eq!(
        doing_text(&progress("predicting", (1_024, 4_000), "")),
        "predicting: 1024 of 4000 rows"
    );
    assert_eq!(
        doing_text(&progress("waiting", (0, 0), "nightly")),
        "waits for job nightly on n2"
    );
}

#[test]
fn what_is_no_metric_stands_apart_from_the_metrics() {
    let all = BTreeMap::from([
        ("auc".to_owned(), 0.75),
        ("values_kept:merchant".to_owned(), 283.0),
        ("chosen:eta".to_owned(), 0.1),
    ]);
    let (cut, metrics) = apart(&all, VALUES_KEPT);
    assert_eq!(cut, [("merchant".to_owned(), 283.0)].into());
    let (chosen, metrics) = apart(&metrics, CHOSEN);
    assert_eq!(chosen, [("eta".to_owned(), 0.1)].into());
    assert_eq!(metrics.keys().collect::<Vec<_>>(), ["auc"]);
}
