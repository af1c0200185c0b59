//! Items with embeddings and lists: directory ingestion, nearest-neighbor search, and training.

use std::fmt::Write as _;

use covey_testkit::terminal::Terminal;
use serde_json::{Value, json};

const ITEMS: &str = "\
kind: Entity
name: item
owner: shop-team
join_keys: [{name: item_id, type: int64}]
---
kind: FeatureView
name: items
tags: [catalog]
entity: item
columns:
  - {name: embedding, type: vector(3)}
  - {name: labels, type: list(string)}
  - {name: stock, type: int32}
  - {name: weight, type: float32}
  - {name: listed, type: date}
  - {name: digest, type: bytes, nullable: true}
aggregates:
  - {column: stock, function: last_n, n: 2, window: 1d}
  - {column: stock, function: top_k, k: 1, window: 1d}
---
kind: Entity
name: sale
join_keys: [{name: sale_id, type: int64}]
---
kind: FeatureView
name: sales
entity: sale
columns: [{name: item_id, type: int64}, {name: returned, type: bool}]
---
kind: FeatureService
name: items
views: [{view: items}]
";

/// Returns items numbered from 10, with one sale each. Every other item is heavy, and heavy items are returned.
fn stock() -> (String, String) {
    let mut items = "item_id,event_time,embedding,labels,stock,weight,listed\n".to_owned();
    let mut sales = "sale_id,event_time,item_id,returned\n".to_owned();
    for number in 10..70 {
        let (weight, returned) = [("0.5", false), ("9.5", true)][number % 2];
        writeln!(
            items,
            r#"{number},2024-06-01,"[0,{number},1]",[],{number},{weight},2024-05-02"#
        )
        .unwrap();
        writeln!(sales, "{number},2024-06-02,{number},{returned}").unwrap();
    }
    (items, sales)
}

fn features(terminal: &Terminal, item: i32) -> Value {
    let entity = format!("item_id={item}");
    let as_of = "2024-06-01T12:00:00Z";
    let found = terminal.json(&["feature", "get", "items", "--entity", &entity, "--as-of", as_of]);
    let features = found.as_array().unwrap().iter();
    let named = features.map(|found| {
        let name = found["feature"].as_str().unwrap().trim_start_matches("items__");
        (name.to_owned(), found["value"].clone())
    });
    Value::Object(named.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn items_from_a_directory_are_stored_once_searched_by_similarity_and_trained_on() {
    let (_nodes, terminal) = Terminal::start(ITEMS).await;
    let object = json!({
        "item_id": 1, "event_time": "2024-06-01", "embedding": [1, 0, 0], "labels": ["red", "wool"],
        "stock": 3, "weight": 0.1, "listed": "2024-05-01", "digest": "aGk=",
    });
    let extra_rows = [
        r#"2,2024-06-01,"[0.9,0.1,0]","[""red""]",7,1.5,2024-05-02"#,
        r#"3,2024-06-01,"[0,0,1]",[],3000000000,1,2024-05-02"#,
        r#"4,2024-06-01,"[0,1]",[],1,1,2024-05-02"#,
    ];
    let (items, sales) = stock();
    let first = terminal.file("items.jsonl", object.to_string().as_bytes());
    let directory = first.trim_end_matches("items.jsonl").to_owned() + "items";
    std::fs::create_dir_all(format!("{directory}/day=2")).unwrap();
    std::fs::rename(&first, format!("{directory}/a.jsonl")).unwrap();
    std::fs::write(format!("{directory}/day=2/b.csv"), items + &extra_rows.join("\n")).unwrap();
    std::fs::write(format!("{directory}/_SUCCESS"), "").unwrap();
    let push = ["feature", "push", "items", "--file", &directory];
    let pushed = terminal.json(&push);
    assert_eq!(
        (&pushed["accepted"], &pushed["refused"]),
        (&json!(62), &json!(2)),
        "{pushed}"
    );
    for reason in ["does not fit int32", "has 2 numbers, but the column is vector(3)"] {
        assert!(pushed.to_string().contains(reason), "no `{reason}` in {pushed}");
    }
    let again = terminal.json(&push);
    assert_eq!(
        (&again["accepted"], &again["present"]),
        (&json!(0), &json!(62)),
        "{again}"
    );

    let expected = json!({
        "embedding": [1.0, 0.0, 0.0], "labels": ["red", "wool"], "stock": 3, "weight": 0.1,
        "listed": "2024-05-01", "digest": "aGk=", "stock_last2_1d": [3], "stock_top1_1d": [3],
    });
    assert_eq!(features(&terminal, 1), expected);
    let nearest = |extra_args: &[&str]| {
        let found = terminal.json(&[&["feature", "nearest", "items", "--count", "1"], extra_args].concat());
        found[0]["item_id"].clone()
    };
    assert_eq!(nearest(&["--entity", "item_id=1"]), 2);
    assert_eq!(nearest(&["--vector", "0,33.2,1", "--by", "euclidean"]), 33);
    let error = terminal.fails(&["feature", "nearest", "items", "--vector", "1,2"]);
    assert!(
        error.contains("it has 2 numbers, the vectors of `embedding` have 3"),
        "{error}"
    );

    let sales = terminal.file("sales.csv", sales.as_bytes());
    assert_eq!(terminal.push("sales", &sales).0, 60);
    train_and_serve(&terminal).await;
}

/// Trains a model on the supported feature types, serves it, and queries feature usage.
async fn train_and_serve(terminal: &Terminal) {
    let dataset = "kind: Dataset\nname: returns\nservice: items\nlabel: returned\n\
        spine: {view: sales, from: \"2024-06-01\", until: \"2024-07-01\"}\n";
    terminal.apply(dataset);
    assert_eq!(
        terminal.json(&["dataset", "verify", "returns"])["identical"],
        true
    );
    let train = "train --dataset returns --algorithm logistic_regression --model returns";
    let error = terminal.fails(train);
    assert!(
        error.contains("models accept only numbers, strings, booleans and vectors; exclude it"),
        "{error}"
    );
    let training = "kind: Training\nid: first\ndataset: returns\nalgorithm: logistic_regression\n\
        model: returns\nalias: champion\n\
        exclude: [items__embedding, items__labels, items__digest, items__stock_last2_1d, items__stock_top1_1d]\n---\n\
        kind: Deployment\nname: returns\nmodel: returns\nalias: champion\n";
    terminal.apply(training);
    let predicted = terminal
        .eventually(&["predict", "returns", "--row", "item_id=11"], |_| true)
        .await;
    assert!(predicted[0]["prediction"].as_f64().unwrap() > 0.5, "{predicted}");

    let usage = terminal.json(&["feature", "usage", "items"]);
    let usage_of = |feature: &str| {
        let mut features = usage.as_array().unwrap().iter();
        features.find(|found| found["feature"] == feature).unwrap()
    };
    assert_eq!(
        (
            &usage_of("weight")["deployments"],
            &usage_of("embedding")["models"]
        ),
        (&json!("returns"), &json!("")),
        "{usage}"
    );
    let found = terminal.json(&["feature", "search", "SHOP"]);
    assert_eq!(
        (found.as_array().unwrap().len(), &found[0]["name"]),
        (1, &json!("item"))
    );
    let freshness = terminal.json(&["feature", "freshness", "items"]);
    assert_eq!(freshness["entities"], 62, "{freshness}");
}
