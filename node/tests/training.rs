//! Training on real nodes. One node and three nodes must produce the same model, even if the coordinator is killed during the
//! job. The registry must reject invalid requests, and artifacts must round-trip unchanged.

mod boosted;
mod classes;
mod commands;
mod fixture;
mod holdout_order;
mod search;

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};
use fixture::TrainingFixture;
use tonic::Code;

/// Maximum number of attempts to kill the coordinator mid-job.
const ATTEMPTS_MAX: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn one_node_three_nodes_and_a_killed_coordinator_train_the_same_model() {
    let one = Nodes::start(1, 4).await;
    let alone = TrainingFixture::prepare(&one, 0).await;
    let expected = alone.train("alone", "logistic_regression").await;
    let expected_linear = alone.train("alone-linear", "linear_regression").await;
    drop(one);

    let mut three = Nodes::start(3, 4).await;
    let fixture = TrainingFixture::prepare(&three, 0).await;
    assert_eq!(fixture.train("together", "logistic_regression").await, expected);
    assert_eq!(
        fixture.train("together-linear", "linear_regression").await,
        expected_linear
    );

    let mut interrupted = false;
    for number in 0..ATTEMPTS_MAX {
        let id = format!("interrupted-{number}");
        fixture.submit(&id, "logistic_regression").await;
        let running = until("the job has a step or is done", || async {
            fixture.job(&id).await.filter(|job| job.step >= 1)
        })
        .await;
        let status = three.status().await.expect("the cluster's status");
        let coordinator = status
            .nodes
            .iter()
            .find(|node| node.id == running.coordinator)
            .expect("the coordinator");
        let victim = (0..3)
            .find(|at| three.node(*at).api() == coordinator.api_addr)
            .expect("the victim's process");
        three.node_mut(victim).kill();
        let fixture = TrainingFixture::connect(&three, (victim + 1) % 3);
        assert_eq!(
            fixture.wait_for_model(&id).await,
            expected,
            "the model of job {id}"
        );
        let job = fixture.job(&id).await.expect("the job");
        interrupted |= job.epoch > 1;
        three.node_mut(victim).start(None);
        three.settled(3).await;
        if interrupted {
            break;
        }
    }
    assert!(
        interrupted,
        "no coordinator was killed mid-job in {ATTEMPTS_MAX} attempts"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_algorithms_produce_downloadable_versions() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    for algorithm in ["decision_tree", "random_forest", "naive_bayes", "k_means"] {
        let id = format!("local-{}", algorithm.replace('_', "-"));
        let digest = fixture.train(&id, algorithm).await;
        let version = fixture
            .version(fixture.job(&id).await.expect("the job").version)
            .await;
        let mut spec = version.spec.expect("a specification");
        let lineage = spec.lineage.take().expect("the version's lineage");
        assert_eq!(
            (
                lineage.job.as_str(),
                lineage.dataset.as_str(),
                lineage.dataset_version
            ),
            (id.as_str(), "trips", 1)
        );
        assert_eq!(lineage.view_versions, [("trips".to_owned(), 1)].into());
        let artifact = spec.artifacts.remove(0);
        assert_eq!(artifact.sha256, digest);
        let bytes = fixture.download(artifact.clone()).await;
        assert_eq!(bytes.len() as u64, artifact.bytes);
        assert_eq!(covey_ml::sha256_hex(&bytes), artifact.sha256);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_moves_only_from_the_expected_version() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    fixture.train("first", "logistic_regression").await;
    fixture.train("second", "linear_regression").await;
    fixture.set_alias(1, Some(0)).await.expect("the alias was unset");
    let rejected = fixture
        .set_alias(2, Some(0))
        .await
        .expect_err("it points to 1 now");
    assert_eq!(rejected.code(), Code::Aborted, "{rejected}");
    fixture.set_alias(2, Some(1)).await.expect("it points to 1");
    let missing = fixture
        .set_alias(9, None)
        .await
        .expect_err("there is no version 9");
    assert_eq!(missing.code(), Code::NotFound, "{missing}");
    let history = fixture.alias_history(None).await;
    let versions = |moves: &[v1::AliasMove]| -> Vec<(u64, u64)> {
        moves
            .iter()
            .map(|entry| (entry.version, entry.previous))
            .collect()
    };
    assert_eq!(versions(&history), [(1, 0), (2, 1)]);
    let at = [
        history[0].at_micros - 1,
        history[1].at_micros - 1,
        history[1].at_micros,
    ];
    let mut champions = Vec::new();
    for at in at {
        champions.push(versions(&fixture.alias_history(Some(at)).await));
    }
    assert_eq!(champions, [vec![], vec![(1, 0)], vec![(2, 1)]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_with_the_wrong_signature_is_rejected_with_the_field_name() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    fixture.train("first", "logistic_regression").await;
    let version = fixture.version(1).await;
    let mut spec = version.spec.expect("a specification");
    spec.signature[0].name = "wind__gust".to_owned();
    let rejected = fixture
        .create_version(spec.clone())
        .await
        .expect_err("the model reads another feature");
    assert_eq!(rejected.code(), Code::InvalidArgument);
    assert!(
        rejected.message().contains("signature[0]") && rejected.message().contains("wind__gust"),
        "{rejected}"
    );
    spec.artifacts[0].chunks[0] = "00".repeat(32);
    let rejected = fixture
        .create_version(spec)
        .await
        .expect_err("the chunk was never uploaded");
    assert!(rejected.message().contains("artifacts"), "{rejected}");
    assert_eq!(fixture.versions().await, 1, "a rejected request changes nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_submission_returns_its_job_even_if_the_first_attempt_only_created_the_model() {
    // With a single group, the request IDs of the job and the model are deduplicated in the same place.
    let nodes = Nodes::start(1, 1).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    let request = "00000000000000000000000000000abc";
    fixture.create_model(request).await;
    let first = fixture.submit_as(request).await;
    let again = fixture.submit_as(request).await;
    assert_eq!(first.id, again.id);
    fixture.wait_for_model(&first.id).await;
    assert_eq!(fixture.versions().await, 1, "one submission, one version");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_job_is_rejected_with_a_reason_and_changes_nothing() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    let rejected = fixture
        .try_submit("odd", |spec| spec.algorithm = "gradient_magic".to_owned())
        .await;
    assert!(
        rejected
            .expect_err("no such algorithm")
            .message()
            .contains("gradient_magic")
    );
    let rejected = fixture
        .try_submit("odd", |spec| spec.dataset = "nothing".to_owned())
        .await;
    assert_eq!(rejected.expect_err("no such dataset").code(), Code::NotFound);
    let rejected = fixture
        .try_submit("odd", |spec| {
            spec.parameters.insert("depth".to_owned(), 3.0);
        })
        .await;
    assert!(
        rejected
            .expect_err("no such parameter")
            .message()
            .contains("parameters.depth")
    );
    let rejected = fixture
        .try_submit("odd", |spec| spec.exclude = vec!["wind__gust".to_owned()])
        .await;
    assert!(
        rejected
            .expect_err("no such feature")
            .message()
            .contains("wind__gust")
    );
    assert!(fixture.job("odd").await.is_none());
}
