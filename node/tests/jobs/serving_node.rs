//! A serve-only node joins, serves features stored on other nodes, and is removed automatically once it is dead.

use serde_json::Value;

use crate::jobs::merchant_ids::with_orders;

const SERVICE: &str = "kind: FeatureService\nname: amounts\nviews: [{view: orders, features: [amount]}]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serve_only_node_stores_no_data_hosts_a_model_replica_and_is_removed_when_dead() {
    let (mut nodes, mut terminal) = with_orders().await;
    nodes.node_mut(0).kill();
    nodes.node_mut(0).set_options(&["--dead-after", "10s"]);
    nodes.node_mut(0).start(None);
    for _ in 0..2 {
        let node = nodes.next_node().with(&["--serve-only"]);
        nodes.join_as(node);
    }
    let status = nodes.settled(3).await;
    let votes: Vec<_> = status
        .nodes
        .iter()
        .map(|node| (node.serves_only, node.replicas))
        .collect();
    assert_eq!(votes, [(false, 3), (true, 0), (true, 0)]);

    terminal.connect(nodes.node(1));
    terminal.eventually("status", |_| true).await;
    terminal.apply(SERVICE);
    terminal
        .succeeds("train --dataset returns --algorithm naive_bayes --model returns --alias champion --wait");
    terminal.succeeds("deploy returns --model returns --alias champion --replicas 2");
    let shown = terminal.json("deploy show returns");
    let replicas = shown["replicas"].as_array().unwrap().iter();
    assert!(
        replicas.map(|replica| &replica["node"]).eq(["n2", "n3"].iter()),
        "{shown}"
    );
    let queries = [
        "predict returns --row merchant=m3 device=d1 postcode=p1 amount=20",
        "feature get amounts --entity order_id=7",
    ];
    let responses = queries.map(|query| terminal.json(query));
    assert!(responses[1].to_string().contains("60.41"), "{}", responses[1]);

    terminal.connect(nodes.node(0));
    (1..3).for_each(|position| nodes.node_mut(position).kill());
    let are_removed = |nodes: &Value| nodes[1]["state"] == "removed" && nodes[2]["state"] == "removed";
    terminal.eventually("node list", are_removed).await;
    nodes.settled(1).await;
    let again = terminal.eventually(queries[0], |_| true).await;
    assert_eq!(again[0]["prediction"], responses[0][0]["prediction"]);
}
