//! Hyperparameter search: the same result on any number of nodes, even if the coordinator fails.

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};

use crate::training::TRIES;
use crate::training::boosted::coordinator;
use crate::training::lesson::Lesson;

/// Steps after which a search has started and run at least one trial.
const STEPS_BEFORE: u64 = 2;

fn searched(spec: &mut v1::JobSpec, ranges: &[(&str, &str)]) {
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

async fn submit(lesson: &Lesson, id: &str) {
    let ranges = [("learning_rate", "0.02..0.5"), ("num_leaves", "3..31")];
    let submitted = lesson.try_submit(id, |spec| searched(spec, &ranges));
    submitted.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_the_same_on_one_node_and_on_three_of_which_one_is_lost() {
    let one = Nodes::start(1, 4).await;
    let lesson = Lesson::prepare(&one, 0).await;
    submit(&lesson, "alone").await;
    let expected = lesson.finished("alone").await;
    let job = lesson.job("alone").await.expect("the job");
    let rate = job.metrics["chosen:learning_rate"];
    assert!((0.02..0.5).contains(&rate), "{:?}", job.metrics);
    let version = lesson.version(job.version).await;
    let files = version.spec.expect("a specification").artifacts;
    let trials = files.iter().find(|file| file.name == "trials.json");
    let trials = lesson.download(trials.expect("the trials artifact").clone()).await;
    let trials: serde_json::Value = serde_json::from_slice(&trials).unwrap();
    assert_eq!(trials["trials"].as_array().map(Vec::len), Some(6));
    assert!(trials["trials"][0]["rungs"][0][1]["metrics"]["log_loss"].as_f64() > Some(0.0));
    drop(one);

    let mut three = Nodes::start(3, 4).await;
    Lesson::prepare(&three, 0).await;
    let mut interrupted = false;
    for number in 0..TRIES {
        let id = format!("lost-{number}");
        submit(&Lesson::through(&three, 0), &id).await;
        let tries = until("trials are running", || async {
            let job = Lesson::through(&three, 0).job(&id).await;
            job.filter(|job| job.step > STEPS_BEFORE)
        })
        .await;
        let victim = coordinator(&three, &tries).await;
        three.node_mut(victim).kill();
        let lesson = Lesson::through(&three, (victim + 1) % 3);
        assert_eq!(lesson.finished(&id).await, expected, "the model of job {id}");
        interrupted = lesson.job(&id).await.expect("the job").epoch > 1;
        three.node_mut(victim).start(None);
        three.settled(3).await;
        if interrupted {
            break;
        }
    }
    assert!(interrupted, "no search was interrupted in {TRIES} attempts");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_that_cannot_be_done_is_refused_by_name() {
    let nodes = Nodes::start(1, 2).await;
    let lesson = Lesson::prepare(&nodes, 0).await;
    for (range, told) in [
        (("num_leaves", "1..31"), "num_leaves: 1 found, at least 2 needed"),
        (("num_leaf", "3..31"), "num_leaf"),
        (("subsample", "much"), "search.ranges.subsample"),
    ] {
        let refused = lesson.try_submit("odd", |spec| searched(spec, &[range]));
        let refused = refused.await.expect_err("the range is invalid");
        assert!(refused.message().contains(told), "{refused}");
    }
    let refused = lesson.try_submit("odd", |spec| {
        searched(spec, &[]);
        spec.search.as_mut().expect("it was set").folds = 30;
    });
    let refused = refused.await.expect_err("there are too many folds");
    assert!(refused.message().contains("folds is 30"), "{refused}");
    let refused = lesson.try_submit("odd", |spec| {
        searched(spec, &[]);
        spec.search.as_mut().expect("it was set").group_column = "user".to_owned();
    });
    let refused = refused.await.expect_err("there is no such column");
    assert!(
        refused.message().contains("`user` is no column of `trips`"),
        "{refused}"
    );
}
