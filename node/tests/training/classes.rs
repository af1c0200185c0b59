//! Named classes and clustering: the same model on any number of nodes, and the contents of its report.

use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use covey_testkit::nodes::Nodes;

use crate::training::fixture::TrainingFixture;

const CLASSES: [&str; 3] = ["cancelled", "delayed", "on time"];

async fn train(fixture: &TrainingFixture, algorithm: &str, dataset: &str) -> String {
    let id = algorithm.replace('_', "-");
    let submitted = fixture.try_submit(&id, |spec| {
        spec.algorithm = algorithm.to_owned();
        spec.dataset = dataset.to_owned();
        if algorithm == "gradient_boosting" {
            spec.parameters = [("n_estimators", 20.0), ("early_stopping_rounds", 5.0)]
                .map(|(name, value)| (name.to_owned(), value))
                .into();
        }
    });
    submitted.await.unwrap();
    fixture.wait_for_model(&id).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_two_and_three_nodes_learn_the_same_classes_and_clusters() {
    let mut expected: Vec<String> = Vec::new();
    for count in 1..=3 {
        let nodes = Nodes::start(count, 4).await;
        let fixture = TrainingFixture::prepare(&nodes, 0).await;
        fixture.build("outcomes", "outcome").await;
        let mut found = Vec::new();
        for algorithm in ["gradient_boosting", "logistic_regression", "naive_bayes"] {
            found.push(train(&fixture, algorithm, "outcomes").await);
        }
        found.push(train(&fixture, "k_means", "trips").await);
        if count == 1 {
            expected = found;
            continue;
        }
        assert_eq!(found, expected, "{count} nodes");
        if count == 3 {
            check_report(&fixture).await;
        }
    }
}

/// Checks the version and the report of the boosted model.
async fn check_report(fixture: &TrainingFixture) {
    let job = fixture.job("gradient-boosting").await.expect("the job");
    let version = fixture.version(job.version).await;
    assert_eq!(version.spec.expect("a specification").classes, CLASSES);
    assert!(job.metrics["recall:delayed"] > 0.7, "{:?}", job.metrics);
    let report = |number| v1::GetVersionRequest {
        model: version.model.clone(),
        which: Some(Which::Number(number)),
    };
    let boosted = fixture
        .registry()
        .get_report(report(job.version))
        .await
        .unwrap()
        .into_inner();
    let trained_on = boosted.trained_on.expect("training set details");
    assert_eq!(
        (trained_on.dataset.as_str(), trained_on.label.as_str()),
        ("outcomes", "outcome")
    );
    // 10% of the rows were held out for early stopping.
    assert_eq!(
        (boosted.rows, boosted.held_out, trained_on.rows),
        (4_000, true, 40_000)
    );
    let names: Vec<&str> = boosted.classes.iter().map(|class| class.name.as_str()).collect();
    assert_eq!(names, CLASSES);
    assert_eq!(boosted.calibration.len(), 3);
    for table in &boosted.calibration {
        let rows: u64 = table.bins.iter().map(|bin| bin.rows).sum();
        assert_eq!(rows, 4_000, "{}", table.class);
    }
    assert_eq!(boosted.importance[0].feature, "trips__wind");
    let losses: Vec<f64> = boosted
        .slices
        .iter()
        .map(|slice| slice.metrics["log_loss"])
        .collect();
    assert!(
        losses.len() == 3 && losses.is_sorted_by(|one, next| one >= next),
        "{losses:?}"
    );
    assert_eq!(boosted.held_out_losses.len(), boosted.learnt_losses.len());

    let clusters = fixture.job("k-means").await.expect("the job").version;
    let clusters = fixture
        .registry()
        .get_report(report(clusters))
        .await
        .unwrap()
        .into_inner();
    let rows: u64 = clusters.classes.iter().map(|cluster| cluster.rows).sum();
    assert_eq!(
        (rows, clusters.held_out, clusters.slices.len()),
        (40_000, false, 0)
    );
}
