//! The same rows as exported by several tools.

use serde_json::{Value, json};

use super::terminal::{Terminal, input};

fn definitions(folder: &str) -> String {
    std::fs::read_to_string(input(&format!("{folder}/definitions.yaml"))).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_shops_are_the_same_from_pandas_r_a_spreadsheet_and_postgres() {
    let terminal = Terminal::with(&definitions("programs")).await;
    for (file, first) in [
        ("pandas.csv", 1),
        ("r.csv", 11),
        ("pandas.jsonl", 21),
        ("spreadsheet.csv", 31),
        ("postgres.csv", 41),
    ] {
        let (accepted, refused, said) = terminal.push("shops", &input(&format!("programs/{file}")));
        assert_eq!((accepted, refused), (2, 0), "{file}: {said}");
        let held = |shop: i32| {
            let entity = format!("shop_id={shop}");
            ["open", "staff", "rating"].map(|feature| terminal.feature("shops", &entity, feature))
        };
        assert_eq!(held(first), [json!(true), json!(3), json!(4.5)], "{file}");
        assert_eq!(
            held(first + 1),
            [json!(false), Value::Null, Value::Null],
            "{file}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decimals_of_a_warehouse_and_floats_of_pandas_are_the_numbers_that_they_are() {
    let terminal = Terminal::with(&definitions("warehouse")).await;
    let balance = |account: i32| terminal.feature("accounts", &format!("account_id={account}"), "balance");
    for file in ["warehouse.parquet", "money.parquet"] {
        let (accepted, refused, said) = terminal.push("accounts", &input(&format!("warehouse/{file}")));
        assert_eq!((accepted, refused), (3, 0), "{file}: {said}");
        assert_eq!(
            [101, 102, 103].map(balance),
            [json!(1250.75), json!(0.1), json!(-20.0)],
            "{file}"
        );
    }
    let (accepted, refused, said) = terminal.push("accounts", &input("warehouse/pandas.parquet"));
    assert_eq!((accepted, refused), (3, 0), "{said}");
    let logins = |account: i32| terminal.feature("accounts", &format!("account_id={account}"), "logins");
    assert_eq!([201, 202, 203].map(logins), [json!(3), Value::Null, json!(7)]);
    assert_eq!(
        terminal.feature("accounts", "account_id=201", "opened"),
        "2019-02-28T00:00:00Z"
    );
}
