//! The same rows as exported by several tools.

use covey_testkit::terminal::Terminal;
use serde_json::{Value, json};

use super::input;

fn definitions(directory: &str) -> String {
    std::fs::read_to_string(input(&format!("{directory}/definitions.yaml"))).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_shops_are_the_same_from_pandas_r_a_spreadsheet_and_postgres() {
    let (_nodes, terminal) = Terminal::start(&definitions("programs")).await;
    for (file, first) in [
        ("pandas.csv", 1),
        ("r.csv", 11),
        ("pandas.jsonl", 21),
        ("spreadsheet.csv", 31),
        ("postgres.csv", 41),
    ] {
        let (accepted, rejected, output) = terminal.push("shops", &input(&format!("programs/{file}")));
        assert_eq!((accepted, rejected), (2, 0), "{file}: {output}");
        let stored = |shop: i32| {
            let entity = format!("shop_id={shop}");
            ["open", "staff", "rating"].map(|feature| terminal.feature("shops", &entity, feature))
        };
        assert_eq!(stored(first), [json!(true), json!(3), json!(4.5)], "{file}");
        assert_eq!(
            stored(first + 1),
            [json!(false), Value::Null, Value::Null],
            "{file}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warehouse_decimals_and_pandas_floats_keep_their_values() {
    let (_nodes, terminal) = Terminal::start(&definitions("warehouse")).await;
    let balance = |account: i32| terminal.feature("accounts", &format!("account_id={account}"), "balance");
    for file in ["warehouse.parquet", "money.parquet"] {
        let (accepted, rejected, output) = terminal.push("accounts", &input(&format!("warehouse/{file}")));
        assert_eq!((accepted, rejected), (3, 0), "{file}: {output}");
        assert_eq!(
            [101, 102, 103].map(balance),
            [json!(1250.75), json!(0.1), json!(-20.0)],
            "{file}"
        );
    }
    let (accepted, rejected, output) = terminal.push("accounts", &input("warehouse/pandas.parquet"));
    assert_eq!((accepted, rejected), (3, 0), "{output}");
    let logins = |account: i32| terminal.feature("accounts", &format!("account_id={account}"), "logins");
    assert_eq!([201, 202, 203].map(logins), [json!(3), Value::Null, json!(7)]);
    assert_eq!(
        terminal.feature("accounts", "account_id=201", "opened"),
        "2019-02-28T00:00:00Z"
    );
}
