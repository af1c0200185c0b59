//! PII masking on every read path: authorized callers see the values, and other callers get empty columns.

use bytes::Bytes;
use covey_client::{Client, TableBuilder, v1};
use covey_proto::access::{PII_HANDLING, PiiHandling};
use covey_proto::flight;
use covey_testkit::nodes::until;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use tonic::Code;

use crate::access::cascading_erasure;
use crate::access::files::download;
use crate::access::fixture::{client, valid_token};
use crate::access::people::{INCOME, TRADE, build, prediction, scores, start_with_people, view};

/// Whether the PII column has any value. The column itself is always present.
fn has_values(table: Option<v1::Table>, name: &str) -> bool {
    let columns = table.unwrap().columns;
    let column = columns.iter().find(|column| column.name == name).unwrap();
    assert!(!column.values.is_empty());
    column.values.iter().any(|value| value.kind.is_some())
}

fn file_has_income(file: Vec<u8>) -> bool {
    let reader = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(file)).unwrap();
    let mut batches = reader.build().unwrap().map(Result::unwrap);
    batches.any(|batch| {
        let column = batch.column_by_name(INCOME).unwrap();
        column.null_count() < column.len()
    })
}

/// Whether a job over a training set exposes its input or output file.
fn exposes_files(job: &v1::Job) -> bool {
    let batch = job.spec.as_ref().unwrap().batch.as_ref().unwrap();
    !job.output.is_empty() || !batch.file.is_empty()
}

/// Whether `call` exposes an income to the caller.
async fn exposes_pii(caller: &Client, call: &str) -> bool {
    let service = call.split('/').next().unwrap();
    match service {
        _ if call.ends_with("/ReadRows") => rows_expose_pii(caller).await,
        "arrow.flight.protocol.FlightService" => flight_exposes_pii(caller).await,
        "covey.v1.Features" => features_expose_pii(caller, call).await,
        "covey.v1.Registry" => registry_exposes_pii(caller, call).await,
        "covey.v1.Training" => jobs_expose_pii(caller, call).await,
        _ => predictions_expose_pii(caller, call).await,
    }
}

async fn recommendations_expose_pii(caller: &Client) -> bool {
    let values = vec!["p7".to_owned()];
    let list = v1::value::Kind::StringList(Box::new(v1::StringList { values }));
    let request = v1::RecommendRequest {
        deployment: "live".to_owned(),
        candidates: Some(v1::Value { kind: Some(list) }),
        // In the window of the other predictions, which the monitoring checks read.
        as_of_micros: prediction().as_of_micros.get(7).copied(),
        return_features: true,
        ..v1::RecommendRequest::default()
    };
    let reply = caller.serving().recommend(request).await.unwrap();
    has_values(reply.into_inner().features, INCOME)
}

async fn streamed_features_expose_pii(caller: &Client) -> bool {
    let stream = caller.feature_stream().await.unwrap();
    let reply = stream.get(super::read_stream::request("risk", 1)).await;
    has_values(reply.unwrap().features, INCOME)
}

async fn event_profiles_expose_pii(caller: &Client) -> bool {
    let mut exposed = Vec::new();
    for (service, name) in [("", "income"), ("risk", INCOME)] {
        let request = v1::ProfileEventsRequest {
            view: "people".to_owned(),
            service: service.to_owned(),
        };
        let profile = caller
            .features()
            .profile_events(request)
            .await
            .unwrap()
            .into_inner();
        let mut all = profile.columns.iter().chain(&profile.features);
        let income = all
            .find(|it| it.distribution.as_ref().unwrap().column == name)
            .unwrap();
        assert_eq!(
            income.distribution.as_ref().unwrap().masked,
            income.newest.is_empty()
        );
        exposed.push(!income.newest.is_empty());
    }
    assert_eq!(exposed[0], exposed[1]);
    exposed[0]
}

async fn surveys_expose_pii(caller: &Client) -> bool {
    let request = v1::SurveyExamplesRequest {
        view: "people".to_owned(),
        label: "income".to_owned(),
        ..v1::SurveyExamplesRequest::default()
    };
    let mut totals = caller
        .features()
        .survey_examples(request)
        .await
        .unwrap()
        .into_inner();
    let mut examples = 0;
    while let Some(survey) = totals.message().await.unwrap() {
        examples = survey.examples;
    }
    examples > 0
}

/// Checks feature store responses.
async fn features_expose_pii(caller: &Client, call: &str) -> bool {
    match call {
        "covey.v1.Features/GetOnlineFeatures" => {
            let entities = TableBuilder::default().texts("person", ["p7"]).build();
            let request = v1::GetOnlineFeaturesRequest {
                service: "risk".to_owned(),
                entities: Some(entities),
                ..v1::GetOnlineFeaturesRequest::default()
            };
            let reply = caller.features().get_online_features(request).await;
            let reply = reply.unwrap().into_inner();
            let exposed = has_values(reply.features, INCOME);
            let status = reply.statuses[0].statuses[0];
            assert_eq!(status == i32::from(v1::FeatureStatus::Masked), !exposed);
            assert_eq!(packed_features_expose_pii(caller).await, exposed);
            exposed
        }
        "covey.v1.Features/StreamOnlineFeatures" => streamed_features_expose_pii(caller).await,
        "covey.v1.Features/ProfileView" => {
            let view = "people".to_owned();
            let profile = caller
                .features()
                .profile_view(v1::ProfileViewRequest { view })
                .await;
            let columns = profile.unwrap().into_inner().columns;
            let income = columns.iter().find(|column| column.column == "income").unwrap();
            assert_eq!(income.masked, income.bins.is_empty());
            !income.masked
        }
        "covey.v1.Features/ProfileEvents" => event_profiles_expose_pii(caller).await,
        "covey.v1.Features/SurveyExamples" => surveys_expose_pii(caller).await,
        "covey.v1.Features/FindNearest" => {
            let request = v1::FindNearestRequest {
                view: "people".to_owned(),
                column: "income".to_owned(),
                vector: vec![1.0],
                ..v1::FindNearestRequest::default()
            };
            // The column is not a vector, but only authorized callers get that error.
            let error = caller.features().find_nearest(request).await.unwrap_err();
            error.code() != Code::PermissionDenied
        }
        "covey.v1.Features/ListDeadLetters" => {
            let request = v1::ListDeadLettersRequest {
                view: "people".to_owned(),
                limit: 0,
            };
            let reply = caller.features().list_dead_letters(request).await.unwrap();
            let letter = reply.into_inner().letters.remove(0);
            let exposed = has_values(letter.row, "income");
            assert_eq!(letter.reason.contains("4711"), exposed, "{}", letter.reason);
            exposed
        }
        "covey.v1.Features/BuildDataset" => {
            let manifest = build(caller, "own").await;
            file_has_income(download(caller, &manifest.artifact.unwrap()).await.unwrap())
        }
        "covey.v1.Features/ListDatasets" => {
            let request = v1::ListDatasetsRequest {
                chunks_of: None,
                name: "history".to_owned(),
            };
            let reply = caller.features().list_datasets(request).await.unwrap();
            let manifest = reply.into_inner().datasets.remove(0);
            assert_eq!(manifest.content_sha256.is_empty(), manifest.artifact.is_none());
            manifest.artifact.is_some()
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

/// Checks the view's rows.
async fn rows_expose_pii(caller: &Client) -> bool {
    let request = v1::ReadRowsRequest {
        view: "people".to_owned(),
        ..v1::ReadRowsRequest::default()
    };
    let mut pages = caller.features().read_rows(request).await.unwrap().into_inner();
    has_values(pages.message().await.unwrap().unwrap().rows, "income")
}

/// Searches the raw Arrow Flight record batches for a `trade` value.
async fn flight_exposes_pii(caller: &Client) -> bool {
    let ticket = flight::TicketRows {
        view: "people".to_owned(),
        history: true,
        ..flight::TicketRows::default()
    };
    let ticket = prost::Message::encode_to_vec(&ticket).into();
    let mut messages = caller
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
async fn packed_features_expose_pii(caller: &Client) -> bool {
    let request = v1::GetOnlineFeaturesRequest {
        service: "risk".to_owned(),
        entities: Some(TableBuilder::default().texts("person", ["p7"]).build()),
        packed: true,
        ..v1::GetOnlineFeaturesRequest::default()
    };
    let reply = caller.features().get_online_features(request).await.unwrap();
    let packed = reply.into_inner().packed;
    let income = packed.iter().find(|feature| feature.name == INCOME).unwrap();
    income.list.is_some() || !income.values.is_empty()
}

/// Checks registry responses.
async fn registry_exposes_pii(caller: &Client, call: &str) -> bool {
    let model = "risk".to_owned();
    match call {
        "covey.v1.Registry/GetVersion" => {
            let which = Some(v1::get_version_request::Which::Number(1));
            let request = v1::GetVersionRequest { model, which };
            let version = caller.registry().get_version(request).await.unwrap();
            !version.into_inner().spec.unwrap().artifacts.is_empty()
        }
        "covey.v1.Registry/GetReport" => {
            let which = Some(v1::get_version_request::Which::Number(1));
            let request = v1::GetVersionRequest { model, which };
            let slices = caller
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
            let versions = caller.registry().list_versions(request).await.unwrap();
            let spec = versions.into_inner().versions.remove(0).spec.unwrap();
            !spec.artifacts.is_empty()
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

/// Checks job responses.
async fn jobs_expose_pii(caller: &Client, call: &str) -> bool {
    let request = v1::GetJobRequest {
        id: "scores".to_owned(),
    };
    match call {
        "covey.v1.Training/SubmitJob" => match caller.training().submit_job(scores()).await {
            Ok(job) => exposes_files(&job.into_inner()),
            Err(error) => {
                assert_eq!(error.code(), Code::PermissionDenied, "{error}");
                false
            }
        },
        "covey.v1.Training/GetJob" => {
            let job = caller.training().get_job(request).await.unwrap();
            exposes_files(&job.into_inner())
        }
        "covey.v1.Training/WatchJob" => {
            let jobs = caller.training().watch_job(request).await.unwrap();
            exposes_files(&jobs.into_inner().message().await.unwrap().unwrap())
        }
        "covey.v1.Training/ListJobs" => {
            let jobs = caller.training().list_jobs(v1::ListJobsRequest::default()).await;
            let jobs = jobs.unwrap().into_inner().jobs;
            exposes_files(jobs.iter().find(|job| job.id == "scores").unwrap())
        }
        "covey.v1.Training/SubmitReplay" => {
            is_permitted(caller.training().submit_replay(income_replay("")).await)
        }
        "covey.v1.Training/GetReplay" => {
            let request = v1::GetReplayRequest {
                id: "replayed".to_owned(),
                limit: 1,
                ..Default::default()
            };
            match caller.training().get_replay(request).await {
                Ok(reply) => has_values(reply.into_inner().rows, "income_after"),
                denied => is_permitted(denied),
            }
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

fn is_permitted<T>(response: Result<T, tonic::Status>) -> bool {
    let Err(error) = response else { return true };
    assert_eq!(error.code(), Code::PermissionDenied, "{error}");
    false
}

/// A replay whose proposed output is the income.
fn income_replay(id: &str) -> v1::SubmitReplayRequest {
    let output = v1::DeploymentOutput {
        name: "income".to_owned(),
        expression: INCOME.to_owned(),
        rules: Vec::new(),
    };
    v1::SubmitReplayRequest {
        id: id.to_owned(),
        deployment: "decisions".to_owned(),
        outputs: vec![output],
        ..Default::default()
    }
}

/// Logs one decision of a deployment without retrieval, and replays it as the job `replayed`.
async fn replay_a_decision(admin: &Client) {
    let spec = v1::DeploymentSpec {
        name: "decisions".to_owned(),
        model: "risk".to_owned(),
        target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
        log_predictions: true,
        ..Default::default()
    };
    admin
        .serving()
        .apply_deployment(v1::ApplyDeploymentRequest { spec: Some(spec) })
        .await
        .unwrap();
    let request = v1::PredictRequest {
        deployment: "decisions".to_owned(),
        rows: Some(TableBuilder::default().texts("person", ["p399"]).build()),
        ids: vec!["decision-1".to_owned()],
        ..Default::default()
    };
    until("the model predicts", || async {
        admin.serving().predict(request.clone()).await.ok()
    })
    .await;
    admin
        .training()
        .submit_replay(income_replay("replayed"))
        .await
        .unwrap();
    until("the replay has a result", || async {
        let request = v1::GetReplayRequest {
            id: "replayed".to_owned(),
            ..Default::default()
        };
        admin.training().get_replay(request).await.ok()
    })
    .await;
}

/// Whether live quality, segmented by income, lists an income.
async fn segments_expose_pii(caller: &Client) -> bool {
    let request = v1::ListDriftRequest {
        deployment: "live".to_owned(),
        quality: Some(v1::QualityQuery {
            segment: INCOME.to_owned(),
            ..v1::QualityQuery::default()
        }),
        ..v1::ListDriftRequest::default()
    };
    let reply = caller.monitoring().get_performance(request).await.unwrap();
    let breakdown = reply.into_inner().windows.remove(0).breakdowns.remove(0);
    assert_eq!(breakdown.masked, breakdown.segments.is_empty());
    !breakdown.masked
}

/// Whether a replay scores the income.
async fn replay_exposes_pii(caller: &Client) -> bool {
    let monitor = v1::Monitor {
        name: "trial".to_owned(),
        deployment: "live".to_owned(),
        window_micros: covey_state::time_span::DAY,
        psi_threshold: 0.25,
        js_threshold: 0.2,
        drift_share: 0.5,
        ..v1::Monitor::default()
    };
    let request = v1::ReplayDriftRequest {
        monitor: Some(monitor),
        ..v1::ReplayDriftRequest::default()
    };
    match caller.monitoring().replay_drift(request).await {
        Ok(reply) => reply.get_ref().reports[0]
            .scores
            .iter()
            .any(|score| score.feature == INCOME),
        Err(error) => {
            assert_eq!(error.code(), Code::PermissionDenied, "{error}");
            false
        }
    }
}

/// Checks predictions and the data stored about them.
async fn predictions_expose_pii(caller: &Client, call: &str) -> bool {
    let drift_request = v1::ListDriftRequest {
        deployment: "live".to_owned(),
        ..Default::default()
    };
    match call {
        "covey.v1.Serving/Predict" => {
            let reply = caller.serving().predict(prediction()).await.unwrap();
            has_values(reply.into_inner().features, INCOME)
        }
        "covey.v1.Serving/Recommend" => recommendations_expose_pii(caller).await,
        "covey.v1.Monitoring/GetDriftDistribution" => {
            let request = v1::GetDriftDistributionRequest {
                deployment: "live".to_owned(),
                feature: INCOME.to_owned(),
                ..v1::GetDriftDistributionRequest::default()
            };
            let reply = caller.monitoring().get_drift_distribution(request).await;
            !reply.unwrap().into_inner().bins.is_empty()
        }
        "covey.v1.Monitoring/ListDrift" => {
            let reply = caller.monitoring().list_drift(drift_request).await.unwrap();
            let scores = reply.into_inner().reports.remove(0).scores;
            let score = scores.iter().find(|score| score.feature == INCOME).unwrap();
            !score.masked
        }
        "covey.v1.Monitoring/ReplayDrift" => replay_exposes_pii(caller).await,
        "covey.v1.Monitoring/GetPerformance" => segments_expose_pii(caller).await,
        "covey.v1.Monitoring/ExportPredictions" => {
            let request = v1::ExportPredictionsRequest {
                deployment: "live".to_owned(),
                from_micros: None,
                until_micros: None,
            };
            let reply = caller.monitoring().export_predictions(request).await;
            let mut parts = reply.unwrap().into_inner();
            let mut file = Vec::new();
            while let Some(part) = parts.message().await.unwrap() {
                file.extend_from_slice(&part.data);
            }
            file_has_income(file)
        }
        other => panic!("add a PII check for `{other}`"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pii_is_masked_on_every_read_path_for_unauthorized_callers() {
    let (nodes, admin) = start_with_people().await;
    let scientist = client(&nodes, 0, &valid_token(&admin, "ada", "scientist").await);
    let label = |id| v1::Label {
        id,
        ..v1::Label::default()
    };
    let labels = v1::RecordLabelsRequest {
        deployment: "live".to_owned(),
        labels: prediction().ids.into_iter().map(label).collect(),
        ..v1::RecordLabelsRequest::default()
    };
    admin.monitoring().record_labels(labels).await.unwrap();
    replay_a_decision(&admin).await;
    // A finished job cannot be cancelled. The response is the same as for `GetJob`.
    let is_tested = |call: &str| call != "covey.v1.Training/CancelJob";
    let masked = PII_HANDLING
        .iter()
        .filter(|(call, personal)| *personal == PiiHandling::Masked && is_tested(call));
    for (call, _) in masked {
        assert!(exposes_pii(&admin, call).await, "{call} hides PII from an admin");
        assert!(!exposes_pii(&scientist, call).await, "{call} exposes PII");
    }

    let engineer = client(&nodes, 0, &valid_token(&admin, "eve", "engineer").await);
    let request = v1::ApplyCatalogRequest {
        views: vec![view(false)],
        ..v1::ApplyCatalogRequest::default()
    };
    let error = engineer.features().apply_catalog(request).await.unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied, "{error}");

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
    cascading_erasure::check(&nodes, &admin, &scientist).await;
}
