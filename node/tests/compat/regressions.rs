//! Workflows that worked on release 0.1 and broke on 0.2, on a new cluster and across an upgrade.

use std::fmt::Write as _;
use std::path::Path;

use covey_proto::metadata::REQUEST_ID;
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;
use serde_json::{Value, json};

use crate::compat::release;

const DEFINITIONS: &str = "\
kind: Entity
name: item
join_keys: [{name: item, type: string}]
---
kind: FeatureView
name: sales
entity: item
columns: [{name: price, type: float64}]
aggregates: [{column: price, function: count, window: 7d}]
---
kind: FeatureService
name: sales
views: [{view: sales, features: [price_count_7d]}]
---
kind: FeatureView
name: loans
entity: item
columns: [{name: debt, type: float64}, {name: failed, type: bool}, {name: months, type: int64}]
---
kind: FeatureService
name: loans
views: [{view: loans, features: [debt]}]
request: [{name: months, type: int64}]
";
const BUILD: &str = "dataset build loans --service loans --spine-view loans --label failed --from 2024-01-01 --until 2024-02-01";
const TRAIN: &str = "train --dataset loans --algorithm logistic_regression --model loans --wait";

/// Pushes CSV rows. `target` is the view, followed by any options.
fn push(terminal: &Terminal, target: &str, rows: &str) {
    let file = terminal.file("rows.csv", rows);
    terminal.succeeds(&format!("feature push {target} --file {file}"));
}

/// Applies the definitions and pushes one row per loan.
fn prepare(terminal: &Terminal) {
    terminal.apply(DEFINITIONS);
    let mut rows = "item,event_time,debt,failed,months\n".to_owned();
    for loan in 0..100 {
        writeln!(
            rows,
            "loan{loan},2024-01-10T12:00:00Z,{loan},{},{}",
            loan > 70,
            12 + loan % 3
        )
        .unwrap();
    }
    push(terminal, "loans", &rows);
}

/// Pushes one sale per item, always at the same time and price. Returns the window count of the first item.
fn sell(terminal: &Terminal, items: &[&str], options: &str) -> Value {
    let rows: Vec<String> = items
        .iter()
        .map(|item| format!("{item},2024-03-01T00:00:00Z,3\n"))
        .collect();
    let rows = format!("item,event_time,price\n{}", rows.concat());
    push(terminal, &format!("sales {options}"), &rows);
    let read = format!(
        "feature get sales --row item={} --as-of 2024-03-02T00:00:00Z --consistency linearizable",
        items[0]
    );
    terminal.json(&read)[0]["value"].clone()
}

async fn new_cluster() -> (Nodes, Terminal) {
    let cluster = Nodes::start(1, 2).await;
    let terminal = Terminal::new(cluster.node(0));
    prepare(&terminal);
    (cluster, terminal)
}

/// Restarts the only node with the built binary.
async fn restart(cluster: &mut Nodes) {
    let node = cluster.node_mut(0);
    assert!(node.stop().await);
    node.set_binary(Path::new(env!("CARGO_BIN_EXE_covey")));
    node.start(None);
    cluster.settled(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_rows_from_two_producers_are_two_events_and_repeated_pushes_add_none() {
    let (mut cluster, terminal) = new_cluster().await;
    assert_eq!(sell(&terminal, &["tea", "bun"], "--producer north"), 1);
    restart(&mut cluster).await;
    assert_eq!(sell(&terminal, &["tea", "pie"], "--producer south"), 2);
    assert_eq!(sell(&terminal, &["tea", "pie"], "--producer south"), 2);
    assert_eq!(sell(&terminal, &["tea", "bun", "jam"], "--producer north"), 2);
    assert_eq!(
        sell(&terminal, &["tea"], "--producer north --first-sequence 1"),
        2
    );
    assert_eq!(sell(&terminal, &["tea"], ""), 2);
    assert_eq!(sell(&terminal, &["tea", "tea"], "--producer north"), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_accept_any_request_id_and_writes_require_a_uuid() {
    fn with_id<T: Default>() -> tonic::Request<T> {
        let mut request = tonic::Request::new(T::default());
        request
            .metadata_mut()
            .insert(REQUEST_ID, "checkout-4711".parse().unwrap());
        request
    }
    let (cluster, _) = new_cluster().await;
    let mut features = FeaturesClient::new(cluster.node(0).channel());
    let catalog = features
        .get_catalog(with_id::<v1::GetCatalogRequest>())
        .await
        .unwrap();
    assert_eq!(catalog.get_ref().views.len(), 2);
    let error = features.push(with_id::<v1::PushRequest>()).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::InvalidArgument);
    assert!(error.message().contains("checkout-4711"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn building_and_training_warn_about_an_all_null_feature_and_name_the_cause() {
    let (_cluster, terminal) = new_cluster().await;
    for command in [BUILD, TRAIN] {
        let (_, stderr) = terminal.exits_with(0, command);
        assert!(
            stderr.contains("WARNING: feature `loans__debt` is null in every example"),
            "{stderr}"
        );
        assert!(stderr.contains("view `loans` is also the spine"), "{stderr}");
    }
    let (_, stderr) = terminal.exits_with(0, &format!("{TRAIN} --exclude loans__debt"));
    assert!(!stderr.contains("WARNING"), "{stderr}");

    let earlier = "item,event_time,debt,failed,months\nloan1,2023-12-01T00:00:00Z,5,false,12\n";
    push(&terminal, "loans", earlier);
    let (_, stderr) = terminal.exits_with(0, BUILD);
    assert!(!stderr.contains("WARNING"), "one value is enough: {stderr}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs releases"]
async fn an_upgrade_lists_changing_definitions_and_keeps_old_rows_deduplicated() {
    for release in release::all() {
        let root = tempfile::tempdir().unwrap();
        let released = release.covey(root.path());
        let mut cluster = Nodes::empty();
        let mut node = cluster.next_node();
        node.set_binary(&released);
        cluster.bootstrap(node, 2, 1);
        cluster.settled(1).await;
        let old = Terminal::with_binary(&released, cluster.node(0));
        prepare(&old);
        old.succeeds(BUILD);
        assert_eq!(sell(&old, &["tea"], "--producer north"), 1);

        restart(&mut cluster).await;
        let new = Terminal::new(cluster.node(0));
        let status = new.json("upgrade status");
        let changes = status["changes"].as_array().unwrap();
        let was_first_version = status["cluster_version"] == 1;
        if was_first_version {
            let listed: Value = changes
                .iter()
                .map(|change| json!([change["kind"], change["name"]]))
                .collect();
            let expected = json!([
                ["FeatureView", "loans"],
                ["FeatureView", "sales"],
                ["FeatureService", "loans"],
                ["FeatureService", "sales"],
                ["Dataset", "loans"]
            ]);
            assert_eq!(listed, expected);
            assert!(changes[4].to_string().contains("also the spine"), "{status}");
        } else {
            assert!(changes.is_empty(), "{status}");
        }
        // Only a training set that was built at version 1 has values for the feature.
        assert_eq!(new.exits_with(0, TRAIN).1.contains("WARNING"), !was_first_version);

        until("the upgrade to be finalized", async || {
            new.run(&["upgrade", "finalize"]).status.success().then_some(())
        })
        .await;
        assert_eq!(new.json("upgrade status")["changes"], json!([]));
        assert_eq!(sell(&new, &["tea"], ""), 1);
        assert_eq!(sell(&new, &["tea", "bun"], "--producer north"), 1);
        assert_eq!(sell(&old, &["pie"], "--producer north"), 1);
        assert_eq!(sell(&old, &["pie"], "--producer south"), 2);
    }
}
