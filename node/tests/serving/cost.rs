//! `covey cost`: usage on every node is counted once and attributed to its model, view and team.

use std::process::Output;

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;
use serde_json::Value as Json;

use crate::serving::world::{self, keys, trips};
use crate::serving::{request, start_with_model};

const MANUAL: &str = include_str!("../../../docs/operations/cost.md");

fn with_prices(terminal: &Terminal, prices: &str, output: &str) -> Output {
    let file = terminal.file("prices", prices);
    terminal.run(&["cost", "--prices", &file, "--output", output])
}

fn json(output: &Output) -> Json {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The line of an object or a team.
fn line<'a>(costs: &'a Json, kind: &str, name: &str) -> &'a Json {
    let lines = costs[if kind == "team" { "teams" } else { "objects" }].as_array();
    let mut lines = lines.unwrap().iter();
    let found = lines.find(|line| line["kind"] == kind && line["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name} in {costs:#}"))
}

fn integer_field(line: &Json, field: &str) -> u64 {
    line[field].as_u64().unwrap()
}

fn idle(costs: &Json) -> Vec<&str> {
    let idle = costs["idle"].as_array().unwrap().iter();
    idle.map(|each| each["idle"].as_str().unwrap()).collect()
}

/// Assigns owners to the view and the service, and declares an unused view.
async fn assign_owners(cluster: &Nodes) {
    let catalog = cluster
        .features(0)
        .get_catalog(v1::GetCatalogRequest::default())
        .await;
    let mut catalog = catalog.unwrap().into_inner();
    let view = catalog.views.remove(0).definition.unwrap();
    let unused = v1::FeatureView {
        name: "unused".to_owned(),
        ..view.clone()
    };
    let owner = "weather".to_owned();
    catalog.services[0].owner = "risk".to_owned();
    let request = v1::ApplyCatalogRequest {
        entities: Vec::new(),
        views: vec![v1::FeatureView { owner, ..view }, unused],
        services: catalog.services,
        atomic: false,
        expected_version: None,
    };
    cluster.features(0).apply_catalog(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn costs_are_attributed_once_by_model_view_and_team_and_idle_objects_are_listed() {
    let mut cluster = start_with_model(3, 2).await;
    assign_owners(&cluster).await;
    world::deploy(&cluster, "spare", 1, 1).await;
    let terminal = Terminal::new(cluster.node(0));
    let before = terminal.json("cost");
    let unused = [
        "deployment/live",
        "deployment/spare",
        "model/delay",
        "view/unused",
    ];
    assert_eq!(idle(&before), unused);

    // One node has no replica and forwards its requests.
    for (number, chunk) in trips(0..1, 0.0).chunks(20).enumerate() {
        let mut serving = cluster.serving(number % 3);
        serving.predict(request(keys(chunk), false)).await.unwrap();
    }
    let new = trips(4..5, 0.0);
    world::push(&cluster, &new).await;
    let after = terminal.json("cost");
    assert_eq!(idle(&after), ["deployment/spare", "view/unused"]);

    let model = line(&after, "model", "delay");
    let moved = (
        integer_field(model, "requests"),
        integer_field(model, "bytes_moved"),
    );
    assert_eq!(moved, (10, 200 * 3 * 8), "two inputs and one output for each row");
    let earlier = line(&before, "view", "trips");
    let view = line(&after, "view", "trips");
    let delta = |field| integer_field(view, field) - integer_field(earlier, field);
    let pushed: u64 = new.iter().map(|trip| trip.id.len() as u64 + 3 + 4 * 8).sum();
    assert_eq!(
        (delta("requests"), delta("bytes_moved")),
        (10 + 1, 200 * (8 + 3) + pushed)
    );
    assert!(
        delta("bytes_stored") > 2 * pushed,
        "a quorum has the rows: {view}"
    );
    for usage in [model, view, line(&after, "rest", "")] {
        assert!(usage["processor_seconds"].as_f64().unwrap() > 0.0, "{usage}");
        assert!(integer_field(usage, "bytes_stored") > 0, "{usage}");
    }
    assert_eq!(integer_field(line(&after, "view", "unused"), "bytes_stored"), 0);
    let set = integer_field(line(&after, "dataset", "history"), "bytes_stored");
    let stored = |team| integer_field(line(&after, "team", team), "bytes_stored");
    assert!(set > 0);
    assert_eq!(stored("risk"), integer_field(model, "bytes_stored") + set);
    assert_eq!(stored("weather"), integer_field(view, "bytes_stored"));

    prices_give_an_estimate(&terminal);
    cluster.node_mut(2).kill();
    let degraded = until("the groups to have leaders", async || {
        let output = terminal.run("cost");
        output.status.success().then_some(output)
    })
    .await;
    assert!(String::from_utf8_lossy(&degraded.stderr).contains("node n3 is unreachable"));
    assert!(idle(&json(&degraded)).is_empty());
}

fn prices_give_an_estimate(terminal: &Terminal) {
    let per_month = |line: &Json| line["per_month"].as_f64().unwrap();
    let by_bytes = json(&with_prices(terminal, "stored_gib_month: 1073741824", "json"));
    let view = line(&by_bytes, "view", "trips");
    assert!((per_month(view) - integer_field(view, "bytes_stored") as f64).abs() < 0.5);

    for prices in ["cpu_hour: 1", "processor_hour: 1"] {
        let by_cpu = json(&with_prices(terminal, prices, "json"));
        let model = line(&by_cpu, "model", "delay");
        assert!(per_month(model) > 0.0, "{model}");
        assert_eq!(model["cpu_seconds"], model["processor_seconds"]);
    }

    let by_requests = json(&with_prices(terminal, "million_requests: 1000000", "json"));
    let nodes = by_requests["nodes"].as_array().unwrap();
    let seconds = |node: usize| nodes[node]["counted_seconds"].as_f64().unwrap();
    let month = |seconds: f64| 10.0 * 730.0 * 3_600.0 / seconds;
    let possible = month(seconds(0) + 2.0)..month((seconds(2) - 2.0).max(0.5));
    let requests = per_month(line(&by_requests, "model", "delay"));
    assert!(possible.contains(&requests), "{by_requests:#}");

    let documented = &MANUAL[MANUAL.find("cpu_hour:").unwrap()..];
    let table = with_prices(terminal, documented.split("```").next().unwrap(), "table");
    let table = String::from_utf8(table.stdout).unwrap();
    println!("{table}");
    for part in ["PER MONTH", "weather", "deployment/spare", "estimate per month: "] {
        assert!(table.contains(part), "{table}");
    }
    for (prices, part) in [
        ("moved_gib: -1", "`moved_gib` is -1"),
        ("gpu_hour: 2", "gpu_hour"),
    ] {
        let rejected = with_prices(terminal, prices, "table");
        assert_eq!(rejected.status.code(), Some(2));
        assert!(
            String::from_utf8_lossy(&rejected.stderr).contains(part),
            "{rejected:?}"
        );
    }
}
