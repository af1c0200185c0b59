//! PII masking on every read path: authorized callers see the values, and other callers get empty columns.

use bytes::Bytes;
use covey_client::{Client, TableBuilder, v1};
use covey_proto::access::{ANSWERS, Personal};
use covey_proto::flight;
use covey_testkit::nodes::until;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use tonic::Code;

use crate::access::forgotten;
use crate::access::people::{INCOME, TRADE, build, prediction, prepared, scores, view};
use crate::access::world::{client, good_token};

/// Whether the PII column has any value. The column itself is always present.
fn tells(table: Option<v1::Table>, name: &str) -> bool {
    let columns = table.unwrap().columns;
    let column = columns.iter().find(|column| column.name == name).unwrap();
    assert!(!column.values.is_empty());
    column.values.iter().any(|value| value.kind.is_some())
}

fn file_tells(file: Vec<u8>) -> bool {
    let reader = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(file)).unwrap();
    let mut batches = reader.build().unwrap().map(Result::unwrap);
    batches.any(|batch| {
        let column = batch.column_by_name(INCOME).unwrap();
        column.null_count() < column.len()
    })
}

async fn download(who: &Client, artifact: v1::Artifact) -> Vec<u8> {
    let request = v1::DownloadArtifactRequest {
        artifact: Some(artifact),
    };
    let mut parts = who
        .registry()
        .download_artifact(request)
        .await
        .unwrap()
        .into_inner();
    let mut file = Vec::new();
    while let Some(part) = parts.message().await.unwrap() {
        file.extend_from_slice(&part.data);
    }
    file
}

/// Whether a job over a training set exposes its input or output file.
fn gives_files(job: &v1::Job) -> bool {
    let batch = job.spec.as_ref().unwrap().batch.as_ref().unwrap();
    !job.output.is_empty() || !batch.file.is_empty()
}

/// Whether `call` exposes an income to the caller.
async fn learns(who: &Client, call: &str) -> bool {
    let service = call.split('/').next().unwrap();
    match service {
        _ if call.ends_with("/ReadRows") => learns_from_rows(who).await,
        "arrow.flight.protocol.FlightService" => learns_from_flights(who).await,
        "covey.v1.Features" => learns_from_features(who, call).await,
        "covey.v1.Registry" => learns_from_versions(who, call).await,
        "covey.v1.Training" => learns_from_jobs(who, call).await,
        _ => learns_from_predictions(who, call).await,
    }
}

/// Checks feature store responses.
async fn learns_from_features(who: &Client, call: &str) -> bool {
    match call {
        "covey.v1.Features/GetOnlineFeatures" => {
            let entities = TableBuilder::default().texts("person", ["p7"]).build();
            let request = v1::GetOnlineFeaturesRequest {
                service: "risk".to_owned(),
                entities: Some(entities),
                ..v1::GetOnlineFeaturesRequest::default()
            };
            let reply = who.features().get_online_features(request).await;
            let reply = reply.unwrap().into_inner();
            let told = tells(reply.features, INCOME);
            let status = reply.statuses[0].statuses[0];
            assert_eq!(status == i32::from(v1::FeatureStatus::Masked), !told);
            assert_eq!(learns_from_lists(who).await, told);
            told
        }
        "covey.v1.Features/ProfileView" => {
            let view = "people".to_owned();
            let profile = who.features().profile_view(v1::ProfileViewRequest { view }).await;
            let columns = profile.unwrap().into_inner().columns;
            let income = columns.iter().find(|column| column.column == "income").unwrap();
            assert_eq!(income.masked, income.bins.is_empty());
            !income.masked
        }
        "covey.v1.Features/FindNearest" => {
            let request = v1::FindNearestRequest {
                view: "people".to_owned(),
                column: "income".to_owned(),
                vector: vec![1.0],
                ..v1::FindNearestRequest::default()
            };
            // The column is not a vector, but only authorized callers get that error.
            let refused = who.features().find_nearest(request).await.unwrap_err();
            refused.code() != Code::PermissionDenied
        }
        "covey.v1.Features/ListDeadLetters" => {
            let request = v1::ListDeadLettersRequest {
                view: "people".to_owned(),
                limit: 0,
            };
            let reply = who.features().list_dead_letters(request).await.unwrap();
            let letter = reply.into_inner().letters.remove(0);
            let told = tells(letter.row, "income");
            assert_eq!(letter.reason.contains("4711"), told, "{}", letter.reason);
            told
        }
        "covey.v1.Features/BuildDataset" => {
            let manifest = build(who, "own").await;
            file_tells(download(who, manifest.artifact.unwrap()).await)
        }
        "covey.v1.Features/ListDatasets" => {
            let request = v1::ListDatasetsRequest {
                name: "history".to_owned(),
            };
            let reply = who.features().list_datasets(request).await.unwrap();
            let manifest = reply.into_inner().datasets.remove(0);
            assert_eq!(manifest.content_sha256.is_empty(), manifest.artifact.is_none());
            manifest.artifact.is_some()
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

/// Checks the view's rows.
async fn learns_from_rows(who: &Client) -> bool {
    let request = v1::ReadRowsRequest {
        view: "people".to_owned(),
        ..v1::ReadRowsRequest::default()
    };
    let mut pages = who.features().read_rows(request).await.unwrap().into_inner();
    tells(pages.message().await.unwrap().unwrap().rows, "income")
}

/// Searches the raw Arrow Flight record batches for a `trade` value.
async fn learns_from_flights(who: &Client) -> bool {
    let ticket = flight::TicketRows {
        view: "people".to_owned(),
        history: true,
    };
    let ticket = prost::Message::encode_to_vec(&ticket).into();
    let mut messages = who
        .flight()
        .do_get(arrow_flight::Ticket { ticket })
        .await
        .unwrap()
        .into_inner();
    let mut bytes = Vec::new();
    while let Some(message) = messages.message().await.unwrap() {
        bytes.extend_from_slice(&message.data_body);
    }
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains("p399"));
    text.contains("baker")
}

/// Checks packed feature lists.
async fn learns_from_lists(who: &Client) -> bool {
    let request = v1::GetOnlineFeaturesRequest {
        service: "risk".to_owned(),
        entities: Some(TableBuilder::default().texts("person", ["p7"]).build()),
        packed: true,
        ..v1::GetOnlineFeaturesRequest::default()
    };
    let reply = who.features().get_online_features(request).await.unwrap();
    let packed = reply.into_inner().packed;
    let income = packed.iter().find(|feature| feature.name == INCOME).unwrap();
    income.list.is_some() || !income.values.is_empty()
}

/// Checks registry responses.
async fn learns_from_versions(who: &Client, call: &str) -> bool {
    let model = "risk".to_owned();
    match call {
        "covey.v1.Registry/GetVersion" => {
            let which = Some(v1::get_version_request::Which::Number(1));
            let request = v1::GetVersionRequest { model, which };
            let version = who.registry().get_version(request).await.unwrap();
            !version.into_inner().spec.unwrap().artifacts.is_empty()
        }
        "covey.v1.Registry/GetReport" => {
            let which = Some(v1::get_version_request::Which::Number(1));
            let request = v1::GetVersionRequest { model, which };
            let slices = who
                .registry()
                .get_report(request)
                .await
                .unwrap()
                .into_inner()
                .slices;
            slices.iter().any(|slice| slice.feature == TRADE)
        }
        "covey.v1.Registry/ListVersions" => {
            let request = v1::ListVersionsRequest { model };
            let versions = who.registry().list_versions(request).await.unwrap();
            let spec = versions.into_inner().versions.remove(0).spec.unwrap();
            !spec.artifacts.is_empty()
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

/// Checks job responses.
async fn learns_from_jobs(who: &Client, call: &str) -> bool {
    let of_scores = v1::GetJobRequest {
        id: "scores".to_owned(),
    };
    match call {
        "covey.v1.Training/SubmitJob" => match who.training().submit_job(scores()).await {
            Ok(job) => gives_files(&job.into_inner()),
            Err(refused) => {
                assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
                false
            }
        },
        "covey.v1.Training/GetJob" => {
            let job = who.training().get_job(of_scores).await.unwrap();
            gives_files(&job.into_inner())
        }
        "covey.v1.Training/WatchJob" => {
            let jobs = who.training().watch_job(of_scores).await.unwrap();
            gives_files(&jobs.into_inner().message().await.unwrap().unwrap())
        }
        "covey.v1.Training/ListJobs" => {
            let jobs = who.training().list_jobs(v1::ListJobsRequest {}).await;
            let jobs = jobs.unwrap().into_inner().jobs;
            gives_files(jobs.iter().find(|job| job.id == "scores").unwrap())
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

/// Checks predictions and the data stored about them.
async fn learns_from_predictions(who: &Client, call: &str) -> bool {
    let of_live = v1::ListDriftRequest {
        deployment: "live".to_owned(),
    };
    match call {
        "covey.v1.Serving/Predict" => {
            let reply = who.serving().predict(prediction()).await.unwrap();
            tells(reply.into_inner().features, INCOME)
        }
        "covey.v1.Monitoring/ListDrift" => {
            let reply = who.monitoring().list_drift(of_live).await.unwrap();
            let scores = reply.into_inner().reports.remove(0).scores;
            let score = scores.iter().find(|score| score.feature == INCOME).unwrap();
            !score.masked
        }
        "covey.v1.Monitoring/ExportPredictions" => {
            let request = v1::ExportPredictionsRequest {
                deployment: "live".to_owned(),
                from_micros: None,
                until_micros: None,
            };
            let reply = who.monitoring().export_predictions(request).await;
            let (mut parts, mut file) = (reply.unwrap().into_inner(), Vec::new());
            while let Some(part) = parts.message().await.unwrap() {
                file.extend_from_slice(&part.data);
            }
            file_tells(file)
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn personal_data_come_back_empty_on_every_way_out_to_those_who_may_not_see_them() {
    let (nodes, admin) = prepared().await;
    let scientist = client(&nodes, 0, &good_token(&admin, "ada", "scientist").await);
    // A finished job cannot be cancelled. The response is the same as for `GetJob`.
    let is_asked = |call: &str| call != "covey.v1.Training/CancelJob";
    let masked = ANSWERS
        .iter()
        .filter(|(call, personal)| *personal == Personal::Masked && is_asked(call));
    for (call, _) in masked {
        assert!(learns(&admin, call).await, "{call} hides PII from an admin");
        assert!(!learns(&scientist, call).await, "{call} exposes PII");
    }

    let engineer = client(&nodes, 0, &good_token(&admin, "eve", "engineer").await);
    let request = v1::ApplyCatalogRequest {
        views: vec![view(false)],
        ..v1::ApplyCatalogRequest::default()
    };
    let refused = engineer.features().apply_catalog(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");

    until("the audit log records the PII reads", || async {
        let request = v1::ListAuditRequest {
            object: format!("column/{INCOME}"),
            ..v1::ListAuditRequest::default()
        };
        let mut pages = admin.audit().list_audit(request).await.ok()?.into_inner();
        let records = pages.message().await.ok()??.records;
        assert!(records.iter().all(|record| record.by == "root"), "{records:?}");
        (!records.is_empty()).then_some(())
    })
    .await;

    // A caller who may not read the columns of an erased training set can still list the jobs that used it.
    forgotten::check(&nodes, &admin, &scientist).await;
}
