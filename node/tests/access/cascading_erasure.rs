//! Erasing a person also erases the training sets and batch predictions that contain them.

use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use covey_client::{Client, TableBuilder, v1};
use covey_testkit::disk::any_file_contains;
use covey_testkit::nodes::{Nodes, until};

use crate::access::people::run;

/// A name that occurs in a batch prediction file but in no view. Compression leaves the first occurrence of a string intact.
const UNKNOWN_PERSON: &str = "Zk3vQx9TqLw8RbY1";

/// Runs a batch prediction over a file with `UNKNOWN_PERSON` and `p8`.
async fn predict(admin: &Client) {
    let people: ArrayRef = Arc::new(StringArray::from(vec![UNKNOWN_PERSON, "p8"]));
    let rows = RecordBatch::try_from_iter([("person", people)]).unwrap();
    let part = v1::UploadArtifactRequest {
        name: "people.parquet".to_owned(),
        data: covey_files::encode::parquet(&[rows]).unwrap(),
    };
    let uploaded = admin
        .registry()
        .upload_artifact(futures::stream::iter([part]))
        .await;
    let batch = v1::BatchPrediction {
        deployment: "live".to_owned(),
        file: vec![uploaded.unwrap().into_inner()],
        ..v1::BatchPrediction::default()
    };
    let spec = v1::JobSpec {
        batch: Some(batch),
        ..v1::JobSpec::default()
    };
    let request = v1::SubmitJobRequest {
        id: "of-a-file".to_owned(),
        spec: Some(spec),
    };
    run(admin, request).await;
}

/// Erases a person. Returns the kind and name of each erased object.
async fn erase(admin: &Client, person: &str, expected_left: &[&str]) -> Vec<(String, String)> {
    let request = v1::EraseEntitiesRequest {
        entities: Some(TableBuilder::default().texts("person", [person]).build()),
        defer_purge: false,
    };
    let reply = admin
        .features()
        .erase_entities(request)
        .await
        .unwrap()
        .into_inner();
    let left: Vec<_> = reply
        .left
        .iter()
        .filter_map(|item| item.split(',').next())
        .collect();
    assert_eq!(left, expected_left);
    assert!(
        reply.nodes.iter().all(|node| node.obstacle.is_empty()),
        "{:?}",
        reply.nodes
    );
    let erased = reply.erased.into_iter();
    erased.map(|object| (object.kind, object.name)).collect()
}

/// Checks that erasure covers the affected jobs and leaves other jobs unchanged.
pub(crate) async fn check(nodes: &Nodes, admin: &Client, scientist: &Client) {
    predict(admin).await;
    let batch = |id: &str| ("batch prediction".to_owned(), id.to_owned());
    let directory = nodes.node(0).dir().join("artifacts");
    assert!(any_file_contains(&directory, UNKNOWN_PERSON));
    assert_eq!(erase(admin, UNKNOWN_PERSON, &[]).await, [batch("of-a-file")]);
    until("no file contains the erased name", || async {
        (!any_file_contains(&directory, UNKNOWN_PERSON)).then_some(())
    })
    .await;

    // The other job reads its rows from a training set.
    let erased = erase(admin, "p7", &["model `risk@1`"]).await;
    assert!(erased.contains(&batch("scores")), "{erased:?}");
    assert!(
        erased.iter().any(|(kind, _)| kind == "training set"),
        "{erased:?}"
    );
    let jobs = scientist
        .training()
        .list_jobs(v1::ListJobsRequest::default())
        .await
        .unwrap();
    let jobs = jobs.into_inner().jobs;
    let is_erased = |id: &str| {
        let job = jobs.iter().find(|job| job.id == id).unwrap();
        job.erased_at_micros.is_some()
    };
    assert!(is_erased("of-a-file") && is_erased("scores") && !is_erased("first"));
}
