//! Batch predictions match online predictions for every row of a file, even if nodes fail.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{Array as _, ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow_select::concat::concat_batches;
use bytes::Bytes;
use covey_files::encode;
use covey_proto::v1;
use covey_proto::v1::batch_prediction::AsOf;
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::registry::download;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use tonic::Code;

use crate::serving::world::{self, DAY, START, Trip, inputs, keys, trips};
use crate::serving::{request, start_with_faults, start_with_model, train_and_deploy};

/// Enough rows for twelve chunks.
const ROWS: usize = 12 * 1_024;
/// A timestamp after all trips.
const LATER: i64 = START + 40 * DAY;

/// Builds a file that cycles through the trips, with an as-of timestamp for each row.
fn file(trips: &[Trip], rows: usize, at: impl Fn(usize) -> Option<i64>) -> Bytes {
    let ids = (0..rows).map(|row| Some(trips[row % trips.len()].id.as_str()));
    let times: TimestampMicrosecondArray = (0..rows).map(at).collect();
    let numbers = Int64Array::from_iter_values((0..rows).map(|row| row as i64));
    let columns: [(&str, ArrayRef, bool); 3] = [
        ("row", Arc::new(numbers), false),
        ("trip", Arc::new(ids.collect::<StringArray>()), true),
        ("event_time", Arc::new(times), true),
    ];
    encode::parquet(&[RecordBatch::try_from_iter_with_nullable(columns).unwrap()]).unwrap()
}

async fn upload(cluster: &Nodes, data: Bytes) -> v1::Artifact {
    let part = v1::UploadArtifactRequest {
        name: "rows.parquet".to_owned(),
        data,
    };
    let uploaded = cluster
        .registry(0)
        .upload_artifact(tokio_stream::iter([part]))
        .await;
    uploaded.unwrap().into_inner()
}

async fn submit(
    cluster: &Nodes,
    id: &str,
    file: v1::Artifact,
    change: impl FnOnce(&mut v1::BatchPrediction),
) -> Result<v1::Job, tonic::Status> {
    let mut batch = v1::BatchPrediction {
        deployment: "live".to_owned(),
        file: vec![file],
        ..v1::BatchPrediction::default()
    };
    change(&mut batch);
    let spec = v1::JobSpec {
        batch: Some(batch),
        ..v1::JobSpec::default()
    };
    let request = v1::SubmitJobRequest {
        id: id.to_owned(),
        spec: Some(spec),
    };
    cluster
        .training(0)
        .submit_job(request)
        .await
        .map(tonic::Response::into_inner)
}

/// Polls a node until the job satisfies a condition.
pub(crate) async fn wait_for_job(
    cluster: &Nodes,
    node: usize,
    id: &str,
    condition: impl Fn(&v1::Job) -> bool,
) -> v1::Job {
    let get = v1::GetJobRequest { id: id.to_owned() };
    until("the job to reach the expected state", async || {
        let job = cluster
            .training(node)
            .get_job(get.clone())
            .await
            .ok()?
            .into_inner();
        assert_ne!(job.state(), v1::JobState::Failed, "{}", job.reason);
        condition(&job).then_some(job)
    })
    .await
}

fn has_succeeded(job: &v1::Job) -> bool {
    job.state() == v1::JobState::Succeeded
}

/// The rows of a finished job.
async fn result(cluster: &Nodes, node: usize, job: &v1::Job) -> RecordBatch {
    let mut bytes = Vec::new();
    for part in &job.output {
        bytes.extend(download(cluster.registry(node), part.clone()).await);
    }
    let file = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(bytes)).unwrap();
    let schema = Arc::clone(file.schema());
    let batches: Vec<RecordBatch> = file.build().unwrap().map(Result::unwrap).collect();
    concat_batches(&schema, &batches).unwrap()
}

fn numbers(rows: &RecordBatch, name: &str) -> arrow_array::Float64Array {
    rows.column_by_name(name)
        .unwrap()
        .as_primitive::<Float64Type>()
        .clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_row_matches_its_online_prediction_after_the_coordinator_is_killed() {
    // Each step of a chunk takes a second, so the job is not done before the node is killed.
    let mut cluster = start_with_faults(&["batch::step=sleep(1000)"; 3]).await;
    train_and_deploy(&cluster, 3).await;
    let trips = trips(0..4, 0.0);
    let invalid_row = 7_000;
    let rows = file(&trips, ROWS, |row| (row != invalid_row).then_some(LATER));
    let uploaded = upload(&cluster, rows).await;
    submit(&cluster, "night", uploaded, |_| ()).await.unwrap();
    let running = wait_for_job(&cluster, 0, "night", |job| job.step > 0).await;
    assert_eq!(
        running.state(),
        v1::JobState::Running,
        "the job is still in progress"
    );
    let batch = running.spec.unwrap().batch.unwrap();
    assert_eq!(
        (batch.rows, batch.piece_rows, batch.version),
        (ROWS as u64, 1_024, 1)
    );
    let coordinator: usize = running.coordinator.trim_start_matches('n').parse().unwrap();
    cluster.node_mut(coordinator - 1).kill();
    let survivor = coordinator % 3;
    let done = wait_for_job(&cluster, survivor, "night", has_succeeded).await;
    assert!(done.epoch > 1, "another node resumed the job");
    assert_eq!((done.version, done.metrics["without_prediction"]), (1, 1.0));

    let online = v1::PredictRequest {
        as_of_micros: vec![LATER],
        ..request(keys(&trips), false)
    };
    let online = cluster
        .serving(survivor)
        .predict(online)
        .await
        .unwrap()
        .into_inner();
    let found = result(&cluster, survivor, &done).await;
    assert_eq!(found.num_rows(), ROWS);
    let order = found.column_by_name("row").unwrap().as_primitive::<Int64Type>();
    assert!(order.values().iter().copied().eq(0..ROWS as i64));
    let predictions = numbers(&found, "prediction");
    let reasons = found.column_by_name("reason").unwrap();
    for row in (0..ROWS).filter(|row| *row != invalid_row) {
        let expected = online.predictions[row % trips.len()];
        assert_eq!(predictions.value(row).to_bits(), expected.to_bits(), "row {row}");
        assert!(predictions.is_valid(row) && reasons.is_null(row));
    }
    assert!(predictions.is_null(invalid_row));
    let reason = reasons.as_string::<i32>().value(invalid_row);
    assert!(reason.contains("`event_time`"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_frees_capacity_and_resubmitting_returns_it() {
    let cluster = start_with_faults(&["batch::step=sleep(500)"]).await;
    train_and_deploy(&cluster, 1).await;
    let trips = trips(0..1, 0.0);
    let uploaded = upload(&cluster, file(&trips, ROWS, |_| Some(LATER))).await;
    submit(&cluster, "long", uploaded.clone(), |_| ()).await.unwrap();
    let is_predicting = |job: &v1::Job| {
        let progress = job.progress.as_ref();
        progress.is_some_and(|progress| progress.stage == "predicting" && progress.done > 0)
    };
    wait_for_job(&cluster, 0, "long", is_predicting).await;
    let cancel = v1::GetJobRequest {
        id: "long".to_owned(),
    };
    cluster.training(0).cancel_job(cancel).await.unwrap();
    let short = upload(&cluster, file(&trips, 100, |_| Some(LATER))).await;
    submit(&cluster, "short", short, |_| ()).await.unwrap();
    let done = wait_for_job(&cluster, 0, "short", has_succeeded).await;
    assert_eq!(result(&cluster, 0, &done).await.num_rows(), 100);
    let again = submit(&cluster, "long", uploaded.clone(), |_| ()).await.unwrap();
    assert_eq!(again.state(), v1::JobState::Cancelled);
    let another = submit(&cluster, "long", uploaded, |batch| batch.raw = true).await;
    assert_eq!(another.unwrap_err().code(), Code::AlreadyExists);
}

#[tokio::test(flavor = "multi_thread")]
async fn raw_inputs_are_scored_directly_and_an_invalid_one_fails_only_its_row() {
    let cluster = start_with_model(1, 1).await;
    let sample = &trips(1..2, 0.0)[..50];
    let winds = sample.iter().enumerate().map(|(row, trip)| match row {
        20 => "strong".to_owned(),
        _ => trip.wind.to_string(),
    });
    let origins = sample.iter().map(|trip| Some(trip.origin));
    let columns: [(&str, ArrayRef); 2] = [
        ("trips__wind", Arc::new(StringArray::from_iter_values(winds))),
        ("trips__origin", Arc::new(origins.collect::<StringArray>())),
    ];
    let rows = encode::parquet(&[RecordBatch::try_from_iter(columns).unwrap()]).unwrap();
    let uploaded = upload(&cluster, rows).await;
    submit(&cluster, "raw", uploaded, |batch| batch.raw = true)
        .await
        .unwrap();
    let done = wait_for_job(&cluster, 0, "raw", has_succeeded).await;
    let found = result(&cluster, 0, &done).await;
    let online = cluster.serving(0).predict(request(inputs(sample), true)).await;
    let online = online.unwrap().into_inner().predictions;
    let predictions = numbers(&found, "prediction");
    for row in (0..50).filter(|row| *row != 20) {
        assert_eq!(
            predictions.value(row).to_bits(),
            online[row].to_bits(),
            "row {row}"
        );
    }
    let reason = found
        .column_by_name("reason")
        .unwrap()
        .as_string::<i32>()
        .value(20)
        .to_owned();
    assert!(predictions.is_null(20) && reason.contains("`strong`"), "{reason}");
    assert_eq!(
        found
            .column_by_name("trips__wind")
            .unwrap()
            .as_string::<i32>()
            .value(20),
        "strong"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_batch_prediction_is_rejected_on_submission() {
    let cluster = start_with_model(1, 1).await;
    let trips = trips(0..1, 0.0);
    let good = upload(&cluster, file(&trips, 10, |_| Some(LATER))).await;
    let rejected = submit(&cluster, "a", good.clone(), |batch| {
        batch.deployment = "nothing".to_owned()
    })
    .await;
    assert_eq!(rejected.unwrap_err().code(), Code::NotFound);
    let missing = AsOf::AsOfColumn("landed".to_owned());
    let rejected = submit(&cluster, "a", good.clone(), |batch| batch.as_of = Some(missing))
        .await
        .unwrap_err();
    assert!(rejected.message().contains("`landed`"), "{rejected}");
    let rejected = submit(&cluster, "a", good, |batch| batch.raw = true)
        .await
        .unwrap_err();
    assert!(rejected.message().contains("`trips__wind`"), "{rejected}");
    let empty = upload(&cluster, file(&trips, 0, |_| None)).await;
    let rejected = submit(&cluster, "a", empty, |_| ()).await.unwrap_err();
    assert!(rejected.message().contains("no rows"), "{rejected}");
    let other = upload(&cluster, Bytes::from_static(b"trip,event_time\n")).await;
    let rejected = submit(&cluster, "a", other, |_| ()).await.unwrap_err();
    assert!(
        rejected.message().contains("not a readable Parquet file"),
        "{rejected}"
    );
    let none = v1::GetJobRequest { id: "a".to_owned() };
    assert_eq!(
        cluster.training(0).get_job(none).await.unwrap_err().code(),
        Code::NotFound
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_training_set_is_scored_as_of_its_example_timestamps() {
    let cluster = start_with_model(1, 1).await;
    let spec = v1::JobSpec {
        dataset: "history".to_owned(),
        batch: Some(v1::BatchPrediction {
            deployment: "live".to_owned(),
            ..v1::BatchPrediction::default()
        }),
        ..v1::JobSpec::default()
    };
    let request = v1::SubmitJobRequest {
        id: "history".to_owned(),
        spec: Some(spec),
    };
    cluster.training(0).submit_job(request).await.unwrap();
    let done = wait_for_job(&cluster, 0, "history", has_succeeded).await;
    let found = result(&cluster, 0, &done).await;
    assert_eq!(found.num_rows() as i64, 4 * world::TRIPS_PER_DAY);
    let sample: Vec<usize> = (0..found.num_rows()).step_by(37).collect();
    let trip = found.column_by_name("trip").unwrap().as_string::<i32>().clone();
    let timestamps = found.column_by_name("asked").unwrap();
    let timestamps = timestamps.as_primitive::<arrow_array::types::TimestampMicrosecondType>();
    let key = |row: &usize| Kind::StringValue(trip.value(*row).to_owned());
    let online = v1::PredictRequest {
        as_of_micros: sample.iter().map(|row| timestamps.value(*row)).collect(),
        ..crate::serving::request(
            v1::Table {
                columns: vec![world::column("trip", &sample, key)],
                ..v1::Table::default()
            },
            false,
        )
    };
    let online = cluster
        .serving(0)
        .predict(online)
        .await
        .unwrap()
        .into_inner()
        .predictions;
    let predictions = numbers(&found, "prediction");
    for (row, expected) in sample.iter().zip(online) {
        assert_eq!(predictions.value(*row).to_bits(), expected.to_bits(), "row {row}");
    }
}
