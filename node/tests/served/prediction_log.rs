//! The log of served predictions can be exported, and used as training data with the features as they were served.

use std::fs::File;

use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use arrow_array::{Array, RecordBatch};
use covey_testkit::terminal::Terminal;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use crate::served::shop::{label, monthly, open, push, user_of, visit};

/// Reads a Parquet file with few rows.
fn read(path: &str) -> RecordBatch {
    let reader = ParquetRecordBatchReaderBuilder::try_new(File::open(path).unwrap()).unwrap();
    let batches: Vec<RecordBatch> = reader.build().unwrap().map(Result::unwrap).collect();
    arrow_select::concat::concat_batches(&batches[0].schema(), &batches).unwrap()
}

fn numbers(batch: &RecordBatch, name: &str) -> Vec<Option<f64>> {
    let column = batch
        .column_by_name(name)
        .unwrap_or_else(|| panic!("no column `{name}`"));
    column.as_primitive::<Float64Type>().iter().collect()
}

fn strings(batch: &RecordBatch, name: &str) -> Vec<String> {
    let column = batch.column_by_name(name).unwrap();
    (0..column.len())
        .map(|row| column.as_string::<i32>().value(row).to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn training_on_the_prediction_log_uses_served_features_not_corrected_ones() {
    let (_nodes, shop) = open().await;
    let user = |visit| format!("u{}", user_of(visit));
    let predicted = visit(&shop, "v", 40, Some("2024-07-01T10:00:00Z"), user);
    visit(&shop, "later", 5, Some("2024-07-03T10:00:00Z"), user);
    shop.json(&["drift", "flush", "buys"]);
    label(
        &shop,
        &[("v-0", true), ("v-1", false), ("v-2", true), ("later-0", true)],
    );

    // Corrected rows now differ from the features that were served in June.
    let corrected: String = (0..200)
        .map(|user| format!("u{user},2024-06-01,1.5,free,7\n"))
        .collect();
    push(
        &shop,
        "spending",
        &format!("user_id,event_time,monthly,plan,credits\n{corrected}"),
    );

    let served: Vec<Option<f64>> = (0..40).map(|visit| Some(monthly(user_of(visit)))).collect();
    let file = shop.path("served.parquet");
    let export = [
        "predictions",
        "export",
        "buys",
        "--until",
        "2024-07-02",
        "--file",
        &file,
    ];
    assert_eq!(shop.json(&export)["rows"], 40);
    let exported = read(&file);
    assert_eq!(numbers(&exported, "spending__monthly"), served);
    assert_eq!(strings(&exported, "id")[39], "v-39");
    assert_eq!(strings(&exported, "user_id")[7], user(7));
    let scores = predicted.as_array().unwrap().iter();
    let scores: Vec<Option<f64>> = scores.map(|row| row["prediction"].as_f64()).collect();
    assert_eq!(numbers(&exported, "prediction"), scores);
    assert_eq!(
        numbers(&exported, "label")[..4],
        [Some(1.0), Some(0.0), Some(1.0), None]
    );

    shop.apply(
        "kind: Dataset\nname: lived\nservice: buys\nlabel: bought\n\
         spine: {deployment: buys, until: \"2024-07-02\"}\n",
    );
    let file = shop.path("lived.parquet");
    shop.run(&["dataset", "download", "lived", "--to", &file]);
    let training_set = read(&file);
    assert_eq!(numbers(&training_set, "spending__monthly"), served[..3]);
    assert_eq!(
        numbers(&training_set, "bought"),
        [Some(1.0), Some(0.0), Some(1.0)]
    );
    a_new_label_does_not_change_an_existing_training_set(&shop);
}

fn a_new_label_does_not_change_an_existing_training_set(shop: &Terminal) {
    label(shop, &[("v-3", false)]);
    assert_eq!(shop.json(&["dataset", "verify", "lived@1"])["identical"], true);
    let built = shop.json("dataset build lived --service buys --label bought --spine-deployment buys");
    assert_eq!((&built["version"], &built["rows"]), (&2.into(), &5.into()));
    let trained =
        shop.json("train --dataset lived --algorithm logistic_regression --model lived --id lived --wait");
    assert_eq!(trained["state"], "succeeded");
}
