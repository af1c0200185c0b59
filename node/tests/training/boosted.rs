//! Distributed tree training: the same model on any number of nodes, even if any of them fails.

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};

use crate::training::TRIES;
use crate::training::lesson::Lesson;

/// With [`SLOW`], enough trees to kill a node mid-training on any machine.
const TREES: f64 = 60.0;
const SLOW: &str = "training::round=sleep(30)";
/// Job steps before the first tree: the job scans the features and chooses the bins.
const STEPS_BEFORE: u64 = 1;

async fn submit(lesson: &Lesson, id: &str) {
    let submitted = lesson.try_submit(id, |spec| {
        spec.algorithm = "gradient_boosting".to_owned();
        spec.parameters = [("n_estimators", TREES), ("num_leaves", 15.0), ("subsample", 0.8)]
            .map(|(name, value)| (name.to_owned(), value))
            .into();
    });
    submitted.await.unwrap();
}

async fn train(lesson: &Lesson, id: &str) -> String {
    submit(lesson, id).await;
    lesson.finished(id).await
}

/// Starts a cluster with slowed-down training rounds.
async fn slow(count: usize, groups: u64) -> Nodes {
    let plan = |nodes: &Nodes| {
        let mut node = nodes.plan();
        node.break_at(SLOW);
        node
    };
    let mut nodes = Nodes::empty();
    nodes.found(plan(&nodes), groups, 3);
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
    let place = (0..status.nodes.len()).find(|at| nodes.node(*at).api() == address);
    place.expect("its process")
}

#[tokio::test(flavor = "multi_thread")]
async fn one_two_and_three_nodes_grow_the_same_trees_and_so_do_those_that_are_left() {
    let mut one = Nodes::start(1, 4).await;
    let lesson = Lesson::prepare(&one, 0).await;
    let expected = train(&lesson, "alone").await;
    let linear = lesson.train("linear", "logistic_regression").await;
    // First the binned rows no longer fit in memory, then neither do the rows themselves.
    for (memory, model) in [(2_600_000, &expected), (1_000_000, &linear)] {
        one.node_mut(0).kill();
        one.node_mut(0)
            .break_at(&format!("training::memory=return({memory})"));
        one.node_mut(0).start(None);
        one.settled(1).await;
        let (lesson, id) = (Lesson::through(&one, 0), format!("within-{memory}"));
        let trained = if *model == expected {
            train(&lesson, &id).await
        } else {
            lesson.train(&id, "logistic_regression").await
        };
        assert_eq!(trained, *model, "from disk");
    }
    let lesson = Lesson::through(&one, 0);
    let refused = lesson.try_submit("too-large", |spec| {
        spec.algorithm = "gradient_boosting".to_owned();
    });
    let refused = refused.await.expect_err("not even the scores fit in memory");
    assert!(refused.message().contains("on more nodes"), "{refused}");
    drop(one);
    let two = Nodes::start(2, 4).await;
    assert_eq!(train(&Lesson::prepare(&two, 0).await, "both").await, expected);
    drop(two);

    let mut three = slow(3, 4).await;
    let lesson = Lesson::prepare(&three, 0).await;
    assert_eq!(train(&lesson, "together").await, expected);
    // First kill the coordinator's node, then a worker's.
    for (lost, steps) in [("coordinator", 0), ("worker", 1)] {
        let mut interrupted = false;
        for number in 0..TRIES {
            let id = format!("{lost}-{number}");
            submit(&Lesson::through(&three, 0), &id).await;
            let grows = until("the job is training or done", || async {
                let job = Lesson::through(&three, 0).job(&id).await;
                job.filter(|job| job.step > STEPS_BEFORE)
            })
            .await;
            let victim = (coordinator(&three, &grows).await + steps) % 3;
            let still_runs = lesson_of_another(&three, victim).job(&id).await;
            three.node_mut(victim).kill();
            let lesson = lesson_of_another(&three, victim);
            assert_eq!(lesson.finished(&id).await, expected, "the model of job {id}");
            let job = lesson.job(&id).await.expect("the job");
            interrupted = match lost {
                "coordinator" => job.epoch > 1,
                _ => still_runs.is_some_and(|job| job.state() == v1::JobState::Running),
            };
            three.node_mut(victim).start(None);
            three.settled(3).await;
            if interrupted {
                break;
            }
        }
        assert!(
            interrupted,
            "no {lost} was killed mid-training in {TRIES} attempts"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_nodes_grow_the_trees_of_one_although_one_joins_and_coordinator_and_worker_die_together() {
    let one = Nodes::start(1, 2).await;
    let expected = train(&Lesson::prepare(&one, 0).await, "alone").await;
    drop(one);

    let mut nodes = slow(4, 2).await;
    let lesson = Lesson::prepare(&nodes, 0).await;
    submit(&lesson, "joined").await;
    nodes.join();
    assert_eq!(lesson.finished("joined").await, expected);
    nodes.settled(5).await;

    for number in 0..TRIES {
        let id = format!("both-{number}");
        submit(&lesson, &id).await;
        let grows = until("the job is training or done", || async {
            lesson.job(&id).await.filter(|job| job.step > STEPS_BEFORE)
        });
        let first = coordinator(&nodes, &grows.await).await;
        let victims = [first, (first + 1) % 5];
        victims.iter().for_each(|at| nodes.node_mut(*at).kill());
        // Together they may be the majority of a group.
        victims.iter().for_each(|at| nodes.node_mut(*at).start(None));
        nodes.settled(5).await;
        assert_eq!(lesson.finished(&id).await, expected, "the model of job {id}");
        if lesson.job(&id).await.expect("the job").epoch > 1 {
            return;
        }
    }
    panic!("no nodes were killed mid-training in {TRIES} attempts");
}

fn lesson_of_another(nodes: &Nodes, lost: usize) -> Lesson {
    Lesson::through(nodes, (lost + 1) % 3)
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_are_learnt_too_and_bad_settings_are_refused_by_name() {
    let nodes = Nodes::start(1, 2).await;
    let lesson = Lesson::prepare(&nodes, 0).await;
    lesson.train("numbers", "gradient_boosting_regression").await;
    let metrics = lesson.job("numbers").await.expect("the job").metrics;
    assert!(metrics["trees"] >= 100.0 && metrics["r2"] > 0.3, "{metrics:?}");
    for (name, word, told) in [
        (
            "objective",
            "quantil",
            "objective is quantil: must be one of binary",
        ),
        ("learning_rate", "high", "learning_rate is high: must be a number"),
        ("objective", "lambdarank", "group_column is not given"),
    ] {
        let refused = lesson.try_submit("odd", |spec| {
            spec.algorithm = "gradient_boosting".to_owned();
            spec.text_parameters.insert(name.to_owned(), word.to_owned());
        });
        let refused = refused.await.expect_err("the parameter is invalid");
        assert!(refused.message().contains(told), "{refused}");
    }
    for (name, value, told) in [
        ("learning_rate", -1.0, "learning_rate is -1"),
        (
            "num_leaves",
            1e6,
            "num_leaves is 1000000, over the limit of 65536",
        ),
        ("num_leaf", 3.0, "parameters.num_leaf"),
        ("n_estimators", 1e4, "n_estimators times num_leaves is 310000"),
    ] {
        let refused = lesson.try_submit("odd", |spec| {
            spec.algorithm = "gradient_boosting".to_owned();
            spec.parameters.insert(name.to_owned(), value);
        });
        let refused = refused.await.expect_err("the parameter is invalid");
        assert!(refused.message().contains(told), "{refused}");
    }
}
