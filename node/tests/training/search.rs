//! Hyperparameter search: the same result on any number of nodes, even if the coordinator fails.

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};

use crate::training::ATTEMPTS_MAX;
use crate::training::boosted::coordinator;
use crate::training::fixture::TrainingFixture;

/// Steps after which a search has started and run at least one trial.
const INITIAL_STEPS: u64 = 2;

fn configure_search(spec: &mut v1::JobSpec, ranges: &[(&str, &str)]) {
    spec.algorithm = "gradient_boosting".to_owned();
    spec.parameters = [("n_estimators".to_owned(), 15.0)].into();
    let range = |(name, values): &(&str, &str)| ((*name).to_owned(), (*values).to_owned());
    spec.search = Some(v1::Search {
        method: "halving".to_owned(),
        trials: 6,
        folds: 2,
        ranges: ranges.iter().map(range).collect(),
        ..v1::Search::default()
    });
}

async fn submit(fixture: &TrainingFixture, id: &str) {
    let ranges = [("learning_rate", "0.02..0.5"), ("num_leaves", "3..31")];
    let submitted = fixture.try_submit(id, |spec| configure_search(spec, &ranges));
    submitted.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_gives_the_same_result_on_one_node_and_on_three_with_a_failure() {
    let one = Nodes::start(1, 4).await;
    let fixture = TrainingFixture::prepare(&one, 0).await;
    submit(&fixture, "alone").await;
    let expected = fixture.wait_for_model("alone").await;
    let job = fixture.job("alone").await.expect("the job");
    let rate = job.metrics["chosen:learning_rate"];
    assert!((0.02..0.5).contains(&rate), "{:?}", job.metrics);
    let version = fixture.version(job.version).await;
    let files = version.spec.expect("a specification").artifacts;
    let trials = files.iter().find(|file| file.name == "trials.json");
    let trials = fixture
        .download(trials.expect("the trials artifact").clone())
        .await;
    let trials: serde_json::Value = serde_json::from_slice(&trials).unwrap();
    assert_eq!(trials["trials"].as_array().map(Vec::len), Some(6));
    assert!(trials["trials"][0]["rungs"][0][1]["metrics"]["log_loss"].as_f64() > Some(0.0));
    drop(one);

    let mut three = Nodes::start(3, 4).await;
    TrainingFixture::prepare(&three, 0).await;
    let mut interrupted = false;
    for number in 0..ATTEMPTS_MAX {
        let id = format!("lost-{number}");
        submit(&TrainingFixture::connect(&three, 0), &id).await;
        let running = until("trials are running", || async {
            let job = TrainingFixture::connect(&three, 0).job(&id).await;
            job.filter(|job| job.step > INITIAL_STEPS)
        })
        .await;
        let victim = coordinator(&three, &running).await;
        three.node_mut(victim).kill();
        let fixture = TrainingFixture::connect(&three, (victim + 1) % 3);
        assert_eq!(
            fixture.wait_for_model(&id).await,
            expected,
            "the model of job {id}"
        );
        interrupted = fixture.job(&id).await.expect("the job").epoch > 1;
        three.node_mut(victim).start(None);
        three.settled(3).await;
        if interrupted {
            break;
        }
    }
    assert!(
        interrupted,
        "no search was interrupted in {ATTEMPTS_MAX} attempts"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_search_is_rejected_with_the_field_name() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    for (range, expected) in [
        (("num_leaves", "1..31"), "num_leaves: 1 found, at least 2 needed"),
        (("num_leaf", "3..31"), "num_leaf"),
        (("subsample", "much"), "search.ranges.subsample"),
    ] {
        let rejected = fixture.try_submit("odd", |spec| configure_search(spec, &[range]));
        let rejected = rejected.await.expect_err("the range is invalid");
        assert!(rejected.message().contains(expected), "{rejected}");
    }
    let rejected = fixture.try_submit("odd", |spec| {
        configure_search(spec, &[]);
        spec.search.as_mut().expect("it was set").folds = 30;
    });
    let rejected = rejected.await.expect_err("there are too many folds");
    assert!(rejected.message().contains("folds is 30"), "{rejected}");
    let rejected = fixture.try_submit("odd", |spec| {
        configure_search(spec, &[]);
        spec.search.as_mut().expect("it was set").group_column = "user".to_owned();
    });
    let rejected = rejected.await.expect_err("there is no such column");
    assert!(
        rejected.message().contains("`user` is not a column of `trips`"),
        "{rejected}"
    );
}
