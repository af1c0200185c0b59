//! Files are authorized by the objects that own them: knowing a hash grants nothing.

use std::fmt::Debug;

use covey_client::{Client, v1};
use serde_json::json;
use tonic::{Code, Status};

use crate::access::fixture::client;
use crate::access::payments::{Account, start_with_definitions, start_with_model};
use crate::access::people::run;

pub(crate) async fn download(caller: &Client, file: &v1::Artifact) -> Result<Vec<u8>, Status> {
    let request = v1::DownloadArtifactRequest {
        artifact: Some(file.clone()),
    };
    let mut parts = caller.registry().download_artifact(request).await?.into_inner();
    let mut content = Vec::new();
    while let Some(part) = parts.message().await? {
        content.extend_from_slice(&part.data);
    }
    Ok(content)
}

/// Asserts that a request was denied because of its file, not for another permission.
#[track_caller]
pub(crate) fn assert_denied<T: Debug>(result: Result<T, Status>) {
    let status = result.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    assert!(status.message().contains("may not read file"), "{status}");
}

async fn upload(caller: &Client, content: &[u8]) -> v1::Artifact {
    let part = v1::UploadArtifactRequest {
        name: "data".to_owned(),
        data: content.to_vec().into(),
    };
    let reply = caller
        .registry()
        .upload_artifact(futures::stream::iter([part]))
        .await;
    reply.unwrap().into_inner()
}

/// Attaches a file to a run of a new experiment, and returns the run's id.
async fn attach(caller: &Client, experiment: &str, file: &v1::Artifact) -> Result<String, Status> {
    let request = v1::CreateExperimentRequest {
        name: experiment.to_owned(),
        ..Default::default()
    };
    caller.tracking().create_experiment(request).await.unwrap();
    let request = v1::CreateRunRequest {
        experiment: experiment.to_owned(),
        ..Default::default()
    };
    let run = caller
        .tracking()
        .create_run(request)
        .await
        .unwrap()
        .into_inner()
        .id;
    let request = v1::PutRunFileRequest {
        run: run.clone(),
        experiment: experiment.to_owned(),
        path: "data".to_owned(),
        content: Some(file.clone()),
    };
    caller.tracking().put_run_file(request).await.map(|_| run)
}

fn batch(id: &str, deployment: &str, dataset: &str, file: Vec<v1::Artifact>) -> v1::SubmitJobRequest {
    let batch = v1::BatchPrediction {
        deployment: deployment.to_owned(),
        file,
        raw: true,
        ..Default::default()
    };
    let spec = v1::JobSpec {
        dataset: dataset.to_owned(),
        batch: Some(batch),
        ..Default::default()
    };
    v1::SubmitJobRequest {
        id: id.to_owned(),
        spec: Some(spec),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_team_gets_no_training_set_model_or_batch_output_but_a_backup_does() {
    let (nodes, admin) = start_with_model("plain", "fraud").await;
    let team = Account::new(&nodes, &admin.client, "team", "ads").await;
    let scientist = Account::new(&nodes, &admin.client, "sam", "scientist").await;
    for (line, owner) in [
        ("dataset download risk --to ~/set.parquet", "dataset/risk"),
        ("sql select*from/**/datasets.risk", "dataset/risk"),
        ("model download risk --to ~/files", "model/risk"),
        (
            "model export risk@1 --format lightgbm --to ~/model.txt",
            "model/risk",
        ),
    ] {
        scientist.succeeds(line);
        let error = team.fails(line);
        assert!(error.contains(&format!("`read {owner}`")), "{error}");
    }

    admin.deploy().await;
    run(&scientist.client, batch("scores", "live", "risk", Vec::new())).await;
    let request = v1::GetJobRequest {
        id: "scores".to_owned(),
    };
    let job = team
        .client
        .training()
        .get_job(request)
        .await
        .unwrap()
        .into_inner();
    assert!(
        download(&scientist.client, &job.output[0])
            .await
            .unwrap()
            .starts_with(b"PAR1")
    );
    assert_denied(download(&team.client, &job.output[0]).await);

    let backup = Account::new(&nodes, &admin.client, "nightly", "backup").await;
    backup.succeeds("backup create ~/backups");
    for owner in ["dataset/risk", "model/risk", "job/scores"] {
        admin.until_audited("team", owner, "denied").await;
        admin.until_audited("sam", owner, "done").await;
    }
    admin.until_audited("nightly", "model/risk", "done").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_teams_file_cannot_be_attached_copied_or_used_as_an_input() {
    let (nodes, admin) = start_with_model("plain", "fraud").await;
    let team = Account::new(&nodes, &admin.client, "team", "ads").await.client;
    let spec = v1::VersionSpec {
        service: String::new(),
        ..admin.version().await
    };
    let foreign = spec.artifacts[0].clone();
    let own = upload(&team, b"own").await;
    assert_denied(attach(&team, "ads", &foreign).await);
    let request = v1::CreateVersionRequest {
        model: "ads".to_owned(),
        spec: Some(spec),
    };
    assert_denied(team.registry().create_version(request).await);
    for [file, reference, extra] in [
        [&foreign, &own, &own],
        [&own, &foreign, &own],
        [&own, &own, &foreign],
    ] {
        let request = v1::ImportModelRequest {
            model: "ads".to_owned(),
            file: Some(file.clone()),
            reference: Some(reference.clone()),
            files: vec![extra.clone()],
            ..Default::default()
        };
        assert_denied(team.registry().import_model(request).await);
    }
    let request = batch("ads", "ads", "", vec![own, foreign.clone()]);
    assert_denied(team.training().submit_job(request).await);
    let file = v1::spine::FileSpine {
        artifact: Some(foreign),
        timestamp: "event_time".to_owned(),
    };
    let spec = v1::DatasetSpec {
        name: "ads".to_owned(),
        service: "ads".to_owned(),
        spine: Some(v1::Spine {
            kind: Some(v1::spine::Kind::File(file)),
        }),
        ..Default::default()
    };
    assert_denied(team.features().build_dataset(build_request(spec)).await);

    let curator = Account::new(&nodes, &admin.client, "curator", "curator").await;
    for (route, body, status) in [
        ("registered-models/create", json!({"name": "ads"}), 200),
        (
            "model-versions/create",
            json!({"name": "ads", "source": "models:/risk/1"}),
            403,
        ),
        (
            "registered-models/rename",
            json!({"name": "risk", "new_name": "ads2"}),
            403,
        ),
        (
            "registered-models/rename",
            json!({"name": "risk", "new_name": "risk2"}),
            200,
        ),
    ] {
        let response = curator
            .http(&format!("POST /api/2.0/mlflow/{route}"), &body.to_string())
            .await;
        assert_eq!(response.status, status, "{body}: {}", response.json());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_chunk_needs_a_readable_owner_or_an_upload_through_any_node() {
    let (nodes, admin) = start_with_definitions(2).await;
    let team = Account::new(&nodes, &admin.client, "team", "ads").await;
    let colleague = Account::new(&nodes, &admin.client, "colleague", "ads")
        .await
        .client;
    let other_node = client(&nodes, 1, &team.token);
    let content = [vec![7; 1 << 20], b"second chunk".to_vec()].concat();
    let file = upload(&admin.client, &content).await;
    assert_denied(download(&team.client, &file).await);
    attach(&admin.client, "risk", &file).await.unwrap();

    let own = upload(&team.client, b"own").await;
    assert_eq!(download(&other_node, &own).await.unwrap(), b"own");
    assert_denied(download(&colleague, &own).await);
    attach(&other_node, "ads-own", &own).await.unwrap();
    for chunks in [vec![&file.chunks[1]], vec![&own.chunks[0], &file.chunks[1]]] {
        let chunks = chunks.into_iter().cloned().collect();
        assert_denied(
            download(
                &team.client,
                &v1::Artifact {
                    chunks,
                    ..own.clone()
                },
            )
            .await,
        );
    }

    // Uploading the same content gives the file a second owner, until that one removes it.
    assert_eq!(upload(&team.client, &content).await, file);
    let run = attach(&other_node, "ads-same", &file).await.unwrap();
    assert_eq!(download(&colleague, &file).await.unwrap(), content);
    let request = format!("DELETE /api/2.0/mlflow-artifacts/artifacts/0/{run}/artifacts/data");
    assert_eq!(admin.http(&request, "").await.status, 200);
    assert_denied(download(&colleague, &file).await);
    admin
        .until_audited("colleague", "experiment/ads-same", "done")
        .await;
}

fn build_request(spec: v1::DatasetSpec) -> v1::BuildDatasetRequest {
    v1::BuildDatasetRequest {
        spec: Some(spec),
        ..Default::default()
    }
}
