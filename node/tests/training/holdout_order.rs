//! A spine file may be in any order. The validation rows are still the most recent ones.

use std::sync::Arc;

use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use covey_testkit::nodes::Nodes;
use parquet::arrow::ArrowWriter;

use crate::training::fixture::{DAY, START, TrainingFixture};

/// Enough for two partitions.
const EXAMPLES: i64 = 20_000;

/// Returns trips, newest first. Half of the newest 10% are late, and 10% of the rest.
fn examples() -> Vec<u8> {
    let trips = (0..EXAMPLES).rev();
    let outcome = |trip: i64| match trip % if trip >= EXAMPLES / 10 * 9 { 2 } else { 10 } {
        0 => "late",
        _ => "early",
    };
    let times = trips.clone().map(|trip| START + trip * (DAY / 200) + 1);
    let columns: [(&str, ArrayRef); 3] = [
        ("trip", Arc::new(Int64Array::from_iter_values(trips.clone()))),
        ("at", Arc::new(TimestampMicrosecondArray::from_iter_values(times))),
        (
            "outcome",
            Arc::new(StringArray::from_iter_values(trips.map(outcome))),
        ),
    ];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

async fn build(fixture: &TrainingFixture, name: &str) {
    let part = v1::UploadArtifactRequest {
        name: "examples.parquet".to_owned(),
        data: examples().into(),
    };
    let uploaded = fixture
        .registry()
        .upload_artifact(futures::stream::iter([part]))
        .await;
    let spine = v1::spine::FileSpine {
        artifact: Some(uploaded.unwrap().into_inner()),
        timestamp: "at".to_owned(),
    };
    let spec = Some(v1::DatasetSpec {
        negative_sampling: None,
        keep: Vec::new(),
        name: name.to_owned(),
        service: "wind_only".to_owned(),
        spine: Some(v1::Spine {
            kind: Some(v1::spine::Kind::File(spine)),
        }),
        label: "outcome".to_owned(),
    });
    let built = fixture
        .features()
        .build_dataset(v1::BuildDatasetRequest {
            spec,
            ..Default::default()
        })
        .await;
    let mut progress = built.unwrap().into_inner();
    while progress.message().await.unwrap().is_some() {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_sorted_newest_first_is_still_validated_on_its_newest_rows() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    build(&fixture, "backwards").await;
    let submitted = fixture.try_submit("stops", |spec| {
        spec.algorithm = "gradient_boosting".to_owned();
        spec.dataset = "backwards".to_owned();
        spec.parameters.insert("early_stopping_rounds".to_owned(), 3.0);
        spec.text_parameters
            .insert("class_weight".to_owned(), "late:2".to_owned());
    });
    submitted.await.unwrap();
    fixture.wait_for_model("stops").await;
    let job = fixture.job("stops").await.expect("the job");
    let request = v1::GetVersionRequest {
        model: job.spec.expect("its specification").model,
        which: Some(Which::Number(job.version)),
    };
    let report = fixture.registry().get_report(request).await.unwrap().into_inner();
    assert_eq!((report.rows, report.held_out), (2_000, true));
    let bins = report.calibration.last().expect("a calibration").bins.iter();
    let late: f64 = bins.map(|bin| bin.rows as f64 * bin.observed).sum();
    assert!(
        (late - 1_000.0).abs() < 1.0,
        "{late} of the held-out rows were late"
    );
    // The held-out rows have a much higher share of late trips than the training rows.
    assert!(report.held_out_losses[0] > report.learnt_losses[0], "{report:?}");
}
