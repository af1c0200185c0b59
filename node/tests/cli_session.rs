//! A CLI session against a real node, from definitions to predictions. All output is JSON.

mod operations;
mod regressions;

use std::fmt::Write;

use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::{Arguments, Terminal};
use serde_json::Value;

const DEFINITIONS: &str = "\
kind: Namespace
name: shops
groups: 2
---
kind: Entity
name: shop
namespace: shops
join_keys: [{name: shop, type: string}]
---
kind: FeatureView
name: sales
entity: shop
columns:
  - {name: amount, type: float64, min: 0}
  - {name: sold_out, type: bool}
aggregates:
  - {column: amount, function: mean, window: 1d}
---
kind: FeatureService
name: demand
views: [{view: sales, features: [amount_mean_1d]}]
request: [{name: amount, type: float64}]
";

/// Starts a cluster of `count` nodes, and a session of the user `ada`.
async fn start_session(count: usize) -> (Nodes, Terminal) {
    let nodes = Nodes::start(count, 2).await;
    let session = Terminal::new(nodes.node(0)).with_variable("COVEY_USER", "ada");
    (nodes, session)
}

/// Runs a command that must fail and suggest a next step. Returns the error message.
fn fails(session: &Terminal, arguments: &(impl Arguments + ?Sized)) -> String {
    let stderr = session.fails(arguments);
    assert!(stderr.contains("next:"), "{stderr}");
    stderr
}

/// Sales of 20 shops on 10 days; every third one is sold out. Two more rows are invalid, each in a different way.
fn sales() -> String {
    let mut csv = "shop,event_time,amount,sold_out\n".to_owned();
    for number in 0..200 {
        let shop = number % 20;
        let day = 1 + number / 20;
        let sold_out = number % 3 == 0;
        let amount = if sold_out { 90 + number % 10 } else { 10 + number % 10 };
        writeln!(csv, "s{shop},2024-01-{day:02}T12:00:00Z,{amount},{sold_out}").unwrap();
    }
    csv + "s1,2024-01-01T12:00:00Z,-5,true\ns2,2024-01-01T12:00:00Z,many,true\n"
}

fn declare_and_push(session: &Terminal) {
    let definitions = session.file("shop.yaml", DEFINITIONS);
    let planned = session.json(&["apply", "--dry-run", "-f", &definitions]);
    assert_eq!(planned[2]["change"], "create");
    assert_eq!(
        session.json(&["feature", "list"]),
        Value::Array(Vec::new()),
        "a dry run declares nothing"
    );
    session.json(&["apply", "-f", &definitions]);
    let again = session.json(&["apply", "-f", &definitions]);
    assert!(
        again
            .as_array()
            .unwrap()
            .iter()
            .all(|object| object["change"] == "unchanged"),
        "{again}"
    );

    let rows = session.file("sales.csv", &sales());
    let push = [
        "feature",
        "push",
        "sales",
        "--file",
        rows.as_str(),
        "--producer",
        "till",
        "--batch-size",
        "50",
    ];
    let pushed = session.json(&push);
    assert_eq!(
        (&pushed["accepted"], &pushed["refused"]),
        (&200.into(), &2.into())
    );
    let again = session.json(&push);
    assert_eq!(
        (&again["accepted"], &again["refused"], &again["reasons"]),
        (&pushed["accepted"], &pushed["refused"], &pushed["reasons"]),
        "a repeated push from the same producer returns the same response"
    );
    let letters = session.json(&["feature", "dead-letters", "sales"]);
    assert_eq!(letters.as_array().unwrap().len(), 2, "{letters}");
    let row = session.json(&[
        "feature",
        "get",
        "demand",
        "--row",
        "shop=s0",
        "amount=3",
        "--as-of",
        "2024-01-01T13:00:00Z",
        "--consistency",
        &format!("at-least={}", pushed["positions"].as_str().unwrap()),
    ]);
    assert_eq!(
        (&row[0]["feature"], &row[0]["value"]),
        (&"sales__amount_mean_1d".into(), &90.0.into())
    );
}

fn build_and_train(session: &Terminal) {
    let built = session.json(&[
        "dataset",
        "build",
        "demand",
        "--service",
        "demand",
        "--label",
        "sold_out",
        "--spine-view",
        "sales",
        "--from",
        "2024-01-01",
        "--until",
        "2024-02-01",
    ]);
    assert_eq!(built["rows"], 200);
    assert_eq!(
        session.json(&["dataset", "verify", "demand@1"])["identical"],
        true
    );
    let train = [
        "train",
        "--dataset",
        "demand",
        "--algorithm",
        "logistic_regression",
        "--model",
        "demand",
    ];
    let trained = session.json(&[&train[..], &["--alias", "champion", "--id", "first", "--wait"]].concat());
    assert_eq!(
        (&trained["state"], &trained["version"]),
        (&"succeeded".into(), &1.into())
    );
    let history = session.json(&["model", "alias", "history", "demand", "champion"]);
    assert_eq!(
        (&history[0]["version"], &history[0]["by"]),
        (&1.into(), &"ada".into())
    );
    let at = |at| session.json(&["model", "alias", "history", "demand", "champion", "--at", at]);
    assert_eq!(
        at("2001-01-01"),
        Value::Array(Vec::new()),
        "the alias did not exist yet"
    );
    assert_eq!(at("2100-01-01")[0]["version"], 1);
    let stderr = fails(session, "model alias set demand champion 1 --expected 7");
    assert!(stderr.contains('7'), "{stderr}");
    let stderr = fails(session, "train --dataset demand --algorithm guess --model demand");
    assert!(stderr.contains("`guess`"), "{stderr}");
}

fn serve_and_monitor(session: &Terminal) {
    let deploy = [
        "deploy",
        "demand",
        "--model",
        "demand",
        "--alias",
        "champion",
        "--log-predictions",
    ];
    let deployed = session.json(&deploy);
    assert_eq!(deployed["replicas"][0]["state"], "ready");
    let shown = session.json(&["model", "show", "demand", "--alias", "champion"]);
    assert_eq!(
        (&shown["dataset"], &shown["job"], &shown["deployments"]),
        (&"demand@1".into(), &"first".into(), &vec!["demand"].into())
    );
    let input = session.file("asked.csv", "id,shop,amount\na,s1,95\nb,s2,12\n");
    let predict = [
        "predict",
        "demand",
        "--file",
        input.as_str(),
        "--id-column",
        "id",
        "--as-of",
        "2024-01-05",
    ];
    let predicted = session.json(&predict);
    let score = |row: usize| predicted[row]["prediction"].as_f64().unwrap();
    assert!(score(0) > score(1), "{predicted}");
    session.json(&["drift", "flush", "demand"]);
    let outcomes = session.file(
        "outcomes.jsonl",
        "{\"id\":\"a\",\"label\":true}\n{\"id\":\"z\",\"label\":0}\n",
    );
    let joined = session.json(&["label", "push", "demand", "--file", &outcomes]);
    assert_eq!(
        (&joined["joined"], &joined["without_prediction"]),
        (&1.into(), &1.into())
    );
    let stderr = fails(session, &["predict", "nobody", "--row", "shop=s1"]);
    assert!(stderr.contains("`nobody`"), "{stderr}");
}

/// Inspects the groups of a single-node cluster, and checks the commands that such a cluster rejects.
fn manage_groups(session: &Terminal) {
    let namespaces = session.json(&["namespace", "list"]);
    assert_eq!(
        (&namespaces[1]["namespace"], &namespaces[1]["groups"]),
        (&"shops".into(), &"3-4".into())
    );
    let group = session.json(&["group", "show", "g3"]);
    assert_eq!(
        (&group["namespace"], &group["settled"]),
        (&"shops".into(), &true.into())
    );
    assert_eq!(group["replicas"][0]["role"], "leader");
    assert_eq!(
        session.json(&["rebalance", "--dry-run"]),
        Value::Array(Vec::new())
    );
    let stderr = fails(session, &["group", "move", "g3", "--from", "n1", "--to", "n2"]);
    assert!(stderr.contains("`n2` does not exist"), "{stderr}");
    let stderr = fails(session, &["group", "transfer-leader", "g3", "--to", "n2"]);
    assert!(stderr.contains("whose voters are n1"), "{stderr}");
    let stderr = fails(session, "namespace set shops --home local --survive zone");
    assert!(
        stderr.contains("needs active nodes in 3 zones and has them in 1"),
        "{stderr}"
    );
    let stderr = fails(session, &["namespace", "create", "shops"]);
    assert!(stderr.contains("namespace set"), "{stderr}");
    assert_eq!(session.json(&["namespace", "create", "scratch"])["made"], true);
    assert_eq!(session.json(&["namespace", "show", "scratch"])["groups"], "5-5");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_runs_from_definitions_to_predictions_with_json_output() {
    let (_nodes, session) = start_session(1).await;
    declare_and_push(&session);
    regressions::another_file_from_the_same_producer_is_not_a_duplicate(&session);
    regressions::a_file_that_is_pushed_again_sends_only_what_is_missing(&session);
    build_and_train(&session);
    regressions::a_training_set_with_a_changed_definition_is_rebuilt(&session);
    serve_and_monitor(&session);
    regressions::numeric_looking_ids_stay_strings(&session);
    regressions::a_deployment_is_ready_only_when_it_serves_the_requested_version(&session);
    manage_groups(&session);
    let status = session.json(&["status"]);
    assert_eq!(status["nodes"][0]["state"], "active");
    assert_eq!(
        (&status["nodes"][0]["health"], &status["groups"]),
        (&"live".into(), &5.into())
    );
    let top = session.json(&["top"]);
    assert_eq!(top["nodes"][0]["leads"], "6 of 6", "{top}");
    assert!(!top["deployments"].as_array().unwrap().is_empty(), "{top}");
}
