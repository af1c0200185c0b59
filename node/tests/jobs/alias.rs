//! An alias is deleted while a deployment serves it.

use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;

use crate::jobs::merchant_ids::with_orders;

pub(crate) async fn with_deployment() -> (Nodes, Terminal) {
    let (nodes, terminal) = with_orders().await;
    for (model, seed) in [("returns", 1), ("returns", 2)] {
        terminal.succeeds(&format!(
            "train --dataset returns --algorithm naive_bayes --model {model} --seed {seed} --wait --alias champion \
             --exclude device --exclude postcode"
        ));
    }
    terminal.succeeds("deploy returns --model returns --alias champion");
    (nodes, terminal)
}

pub(crate) const PREDICT: &str = "predict returns --row merchant=m3 amount=20";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_a_served_alias_requires_force_and_predictions_continue_across_a_restart() {
    let (mut nodes, terminal) = with_deployment().await;
    let before = terminal.json(PREDICT);
    let stderr = terminal.fails("model alias set returns champion --remove");
    assert!(
        stderr.contains("served by deployment `returns`") && stderr.contains("force"),
        "{stderr}"
    );
    assert_eq!(terminal.list("model alias history returns champion").len(), 2);

    terminal.succeeds("model alias set returns champion --remove --force");
    let reports_removal = |shown: &serde_json::Value| {
        let error = shown["replicas"][0]["error"].as_str().unwrap_or_default();
        error.contains("was deleted; still serving its last version, 2")
    };
    terminal.eventually("deploy show returns", reports_removal).await;
    assert_eq!(terminal.json(PREDICT), before);

    nodes.node_mut(0).kill();
    nodes.node_mut(0).start(None);
    nodes.settled(1).await;
    let after = terminal.eventually(PREDICT, |_| true).await;
    assert_eq!(after, before);

    terminal.succeeds("model alias set returns champion 1");
    terminal
        .eventually("deploy show returns", |shown| {
            shown["replicas"][0]["version"] == 1
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unserved_alias_is_removed_without_force() {
    let (_nodes, terminal) = with_deployment().await;
    terminal.succeeds("model alias set returns canary 1");
    terminal.succeeds("model alias set returns canary --remove");
    let stderr = terminal.fails("model alias set returns canary --remove");
    assert!(stderr.contains("does not exist"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protected_alias_moves_when_one_person_approves_and_another_one_sets_it() {
    let (_nodes, terminal) = with_deployment().await;
    terminal.succeeds("model alias protect returns champion");
    let set = "model alias set returns champion 1 --user";
    assert!(terminal.fails(&format!("{set} bob")).contains("is protected"));
    terminal.succeeds("model alias approve returns champion 1 --user eve");
    assert_eq!(terminal.json("model alias protected")[0]["approved_by"], "eve");
    terminal.fails(&format!("{set} eve"));
    terminal.succeeds(&format!("{set} bob"));
    let history = terminal.json("model alias history returns champion");
    assert_eq!(history[2]["reason"], "approved by eve");
    terminal.succeeds("model alias protect returns champion --lift");
    terminal.succeeds("model alias set returns champion 2");
}
