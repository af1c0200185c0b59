//! An alias is deleted while a deployment serves it.

use crate::jobs::merchant_ids::with_orders;
use crate::jobs::terminal::Terminal;

pub(crate) async fn deployed() -> Terminal {
    let terminal = with_orders().await;
    for (model, seed) in [("returns", 1), ("returns", 2)] {
        terminal.json(&format!(
            "train --dataset returns --algorithm naive_bayes --model {model} --seed {seed} --wait --alias champion \
             --exclude device --exclude postcode"
        ));
    }
    terminal.json("deploy returns --model returns --alias champion");
    terminal
}

pub(crate) const ASK: &str = "predict returns --row merchant=m3 amount=20";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alias_that_is_served_goes_by_force_only_and_the_predictions_go_on_after_a_restart_too() {
    let mut terminal = deployed().await;
    let before = terminal.json(ASK);
    let said = terminal.refused("model alias set returns champion --remove");
    assert!(
        said.contains("served by deployment `returns`") && said.contains("force"),
        "{said}"
    );
    assert_eq!(
        terminal
            .json("model alias history returns champion")
            .as_array()
            .unwrap()
            .len(),
        2
    );

    terminal.json("model alias set returns champion --remove --force");
    let is_told = |shown: &serde_json::Value| {
        let error = shown["replicas"][0]["error"].as_str().unwrap_or_default();
        error.contains("was taken away; version 2, its last one, stays")
    };
    terminal.eventually("deploy show returns", is_told).await;
    assert_eq!(terminal.json(ASK), before);

    terminal.node().kill();
    terminal.node().start(None);
    terminal.nodes.settled(1).await;
    let answer = terminal.eventually(ASK, |_| true).await;
    assert_eq!(answer, before);

    terminal.json("model alias set returns champion 1");
    terminal
        .eventually("deploy show returns", |shown| {
            shown["replicas"][0]["version"] == 1
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alias_that_nobody_serves_goes_without_force() {
    let terminal = deployed().await;
    terminal.json("model alias set returns canary 1");
    terminal.json("model alias set returns canary --remove");
    let said = terminal.refused("model alias set returns canary --remove");
    assert!(said.contains("does not exist"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protected_alias_moves_when_one_person_approves_and_another_one_sets_it() {
    let terminal = deployed().await;
    terminal.json("model alias protect returns champion");
    let set = "model alias set returns champion 1 --user";
    assert!(terminal.refused(&format!("{set} bob")).contains("is protected"));
    terminal.json("model alias approve returns champion 1 --user eve");
    assert_eq!(terminal.json("model alias protected")[0]["approved_by"], "eve");
    terminal.refused(&format!("{set} eve"));
    terminal.json(&format!("{set} bob"));
    let history = terminal.json("model alias history returns champion");
    assert_eq!(history[2]["reason"], "approved by eve");
    terminal.json("model alias protect returns champion --lift");
    terminal.json("model alias set returns champion 2");
}
