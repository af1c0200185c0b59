//! Distributed tree training: the same model on any number of nodes, even if any of them fails.

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};

use crate::training::ATTEMPTS_MAX;
use crate::training::fixture::TrainingFixture;

/// With [`SLOW`], enough trees to kill a node mid-training on any machine.
const TREES: f64 = 60.0;
const SLOW: &str = "training::round=sleep(30)";
/// Job steps before the first tree: the job scans the features and chooses the bins.
const SETUP_STEPS: u64 = 1;

async fn submit(fixture: &TrainingFixture, id: &str) {
    let submitted = fixture.try_submit(id, |spec| {
        spec.algorithm = "gradient_boosting".to_owned();
        spec.parameters = [("n_estimators", TREES), ("num_leaves", 15.0), ("subsample", 0.8)]
            .map(|(name, value)| (name.to_owned(), value))
            .into();
    });
    submitted.await.unwrap();
}

async fn train(fixture: &TrainingFixture, id: &str) -> String {
    submit(fixture, id).await;
    fixture.wait_for_model(id).await
}

/// Starts a cluster with slowed-down training rounds.
async fn start_slow_cluster(count: usize, groups: u64) -> Nodes {
    let plan = |nodes: &Nodes| {
        let mut node = nodes.next_node();
        node.set_fail_points(SLOW);
        node
    };
    let mut nodes = Nodes::empty();
    nodes.bootstrap(plan(&nodes), groups, 3);
    for _ in 1..count {
        nodes.join_as(plan(&nodes));
    }
    nodes.settled(count).await;
    nodes
}

/// The position of the node that coordinates a job.
pub(crate) async fn coordinator(nodes: &Nodes, job: &v1::Job) -> usize {
    let status = nodes.status().await.expect("the cluster's status");
    let node = status.nodes.iter().find(|node| node.id == job.coordinator);
    let address = &node.expect("the coordinator").api_addr;
    let position = (0..status.nodes.len()).find(|at| nodes.node(*at).api() == address);
    position.expect("its process")
}

#[tokio::test(flavor = "multi_thread")]
async fn one_two_and_three_nodes_train_the_same_trees_even_after_a_node_failure() {
    let mut one = Nodes::start(1, 4).await;
    let fixture = TrainingFixture::prepare(&one, 0).await;
    let expected = train(&fixture, "alone").await;
    let linear = fixture.train("linear", "logistic_regression").await;
    // First the binned rows no longer fit in memory, then neither do the rows themselves.
    for (memory, model) in [(2_600_000, &expected), (1_000_000, &linear)] {
        one.node_mut(0).kill();
        one.node_mut(0)
            .set_fail_points(&format!("training::memory=return({memory})"));
        one.node_mut(0).start(None);
        one.settled(1).await;
        let fixture = TrainingFixture::connect(&one, 0);
        let id = format!("within-{memory}");
        let trained = if *model == expected {
            train(&fixture, &id).await
        } else {
            fixture.train(&id, "logistic_regression").await
        };
        assert_eq!(trained, *model, "from disk");
    }
    let fixture = TrainingFixture::connect(&one, 0);
    let rejected = fixture.try_submit("too-large", |spec| {
        spec.algorithm = "gradient_boosting".to_owned();
    });
    let rejected = rejected.await.expect_err("not even the scores fit in memory");
    assert!(rejected.message().contains("on more nodes"), "{rejected}");
    drop(one);
    let two = Nodes::start(2, 4).await;
    let fixture = TrainingFixture::prepare(&two, 0).await;
    assert_eq!(train(&fixture, "both").await, expected);
    drop(two);

    let mut three = start_slow_cluster(3, 4).await;
    let fixture = TrainingFixture::prepare(&three, 0).await;
    assert_eq!(train(&fixture, "together").await, expected);
    // First kill the coordinator's node, then a worker's.
    for (lost, offset) in [("coordinator", 0), ("worker", 1)] {
        let mut interrupted = false;
        for number in 0..ATTEMPTS_MAX {
            let id = format!("{lost}-{number}");
            submit(&TrainingFixture::connect(&three, 0), &id).await;
            let running = until("the job is training or done", || async {
                let job = TrainingFixture::connect(&three, 0).job(&id).await;
                job.filter(|job| job.step > SETUP_STEPS)
            })
            .await;
            let victim = (coordinator(&three, &running).await + offset) % 3;
            let before_kill = connect_to_survivor(&three, victim).job(&id).await;
            three.node_mut(victim).kill();
            let fixture = connect_to_survivor(&three, victim);
            let model = fixture.wait_for_model(&id).await;
            assert_eq!(model, expected, "the model of job {id}");
            let job = fixture.job(&id).await.expect("the job");
            interrupted = match lost {
                "coordinator" => job.epoch > 1,
                _ => before_kill.is_some_and(|job| job.state() == v1::JobState::Running),
            };
            three.node_mut(victim).start(None);
            three.settled(3).await;
            if interrupted {
                break;
            }
        }
        assert!(
            interrupted,
            "no {lost} was killed mid-training in {ATTEMPTS_MAX} attempts"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_nodes_match_one_despite_a_join_and_simultaneous_coordinator_and_worker_failure() {
    let one = Nodes::start(1, 2).await;
    let expected = train(&TrainingFixture::prepare(&one, 0).await, "alone").await;
    drop(one);

    let mut nodes = start_slow_cluster(4, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    submit(&fixture, "joined").await;
    nodes.join();
    assert_eq!(fixture.wait_for_model("joined").await, expected);
    nodes.settled(5).await;

    for number in 0..ATTEMPTS_MAX {
        let id = format!("both-{number}");
        submit(&fixture, &id).await;
        let running = until("the job is training or done", || async {
            fixture.job(&id).await.filter(|job| job.step > SETUP_STEPS)
        });
        let first = coordinator(&nodes, &running.await).await;
        let victims = [first, (first + 1) % 5];
        victims.iter().for_each(|at| nodes.node_mut(*at).kill());
        // Together they may be the majority of a group.
        victims.iter().for_each(|at| nodes.node_mut(*at).start(None));
        nodes.settled(5).await;
        let model = fixture.wait_for_model(&id).await;
        assert_eq!(model, expected, "the model of job {id}");
        if fixture.job(&id).await.expect("the job").epoch > 1 {
            return;
        }
    }
    panic!("no nodes were killed mid-training in {ATTEMPTS_MAX} attempts");
}

fn connect_to_survivor(nodes: &Nodes, lost: usize) -> TrainingFixture {
    TrainingFixture::connect(nodes, (lost + 1) % 3)
}

#[tokio::test(flavor = "multi_thread")]
async fn regression_trains_and_invalid_parameters_are_rejected_by_name() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    fixture.train("numbers", "gradient_boosting_regression").await;
    let metrics = fixture.job("numbers").await.expect("the job").metrics;
    assert!(metrics["trees"] >= 100.0 && metrics["r2"] > 0.3, "{metrics:?}");
    for (name, word, expected) in [
        (
            "objective",
            "quantil",
            "objective is quantil: must be one of binary",
        ),
        ("learning_rate", "high", "learning_rate is high: must be a number"),
        ("objective", "lambdarank", "group_column is not given"),
    ] {
        let rejected = fixture.try_submit("odd", |spec| {
            spec.algorithm = "gradient_boosting".to_owned();
            spec.text_parameters.insert(name.to_owned(), word.to_owned());
        });
        let rejected = rejected.await.expect_err("the parameter is invalid");
        assert!(rejected.message().contains(expected), "{rejected}");
    }
    for (name, value, expected) in [
        ("learning_rate", -1.0, "learning_rate is -1"),
        (
            "num_leaves",
            1e6,
            "num_leaves is 1000000, over the limit of 65536",
        ),
        ("num_leaf", 3.0, "parameters.num_leaf"),
        ("n_estimators", 1e4, "n_estimators times num_leaves is 310000"),
    ] {
        let rejected = fixture.try_submit("odd", |spec| {
            spec.algorithm = "gradient_boosting".to_owned();
            spec.parameters.insert(name.to_owned(), value);
        });
        let rejected = rejected.await.expect_err("the parameter is invalid");
        assert!(rejected.message().contains(expected), "{rejected}");
    }
}
