//! MLflow's fluent API while a node dies.

use std::time::Duration;

use covey_client::{Client, v1};
use covey_state::slot::group_of_name;
use covey_testkit::leader::leader_of;
use covey_testkit::nodes::{Nodes, until};

use crate::mlflow::python::{Python, Release};
use crate::mlflow::run_script;

const NODES: usize = 3;
const GROUPS: u64 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn logging_during_leader_failure_loses_and_duplicates_nothing() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let mut cluster = Nodes::start(NODES, GROUPS).await;
    let client = Client::connect(&cluster.node(0).endpoint()).await.unwrap();
    let request = v1::CreateRunRequest::default();
    let run = client
        .tracking()
        .create_run(request)
        .await
        .unwrap()
        .into_inner()
        .id;
    let leader = leader_of(&cluster, group_of_name(&run, GROUPS).get()).await;

    // The client knows only one address, so that node must stay up.
    let node = cluster.node((leader + 1) % NODES).api().to_owned();
    let directory = tempfile::tempdir().unwrap();
    let run_file = directory.path().join("run");
    let started = directory.path().join("begun");
    let killed = directory.path().join("killed");
    std::fs::write(&run_file, &run).unwrap();
    let logging = tokio::spawn(async move {
        run_script(&python, Release::Three, "failover.py", &node, &run_file).await;
    });
    until("the client to log", || async { started.exists().then_some(()) }).await;
    cluster.node_mut(leader).kill();
    std::fs::write(killed, "").unwrap();
    let done = tokio::time::timeout(Duration::from_secs(180), logging).await;
    done.expect("the client continues with another leader").unwrap();
}
