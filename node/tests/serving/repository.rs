//! Loading by name, as from a model repository.

use std::time::Duration;

use covey_proto::inference::RepositoryModelLoadRequest;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_proto::v1;

use crate::serving::ensembles::{average, declare, spec, train_other};
use crate::serving::world::{keys, trips};
use crate::serving::{request, start_with_faults, train_and_deploy};

#[tokio::test(flavor = "multi_thread")]
async fn loading_an_ensemble_waits_for_all_of_its_models() {
    // The models finish loading two seconds apart.
    let cluster = start_with_faults(&["serving::trial=1*off->sleep(2000)"]).await;
    train_and_deploy(&cluster, 1).await;
    train_other(&cluster).await;
    let mean = v1::DeploymentSpec {
        replicas: 1,
        ..spec("mean", average(1.0))
    };
    declare(&cluster, mean).await.unwrap();
    let mut repository = GrpcInferenceServiceClient::new(cluster.channel_without_timeout(0));
    let load = RepositoryModelLoadRequest {
        model_name: "mean".to_owned(),
        ..RepositoryModelLoadRequest::default()
    };
    let loaded = repository.repository_model_load(load).await.unwrap().into_inner();
    assert!(loaded.is_loaded);
    // This would time out if either model were still loading.
    let mut predict_request = tonic::Request::new(v1::PredictRequest {
        deployment: "mean".to_owned(),
        ..request(keys(&trips(1..2, 0.0)[..1]), false)
    });
    predict_request.set_timeout(Duration::from_secs(1));
    let reply = cluster
        .serving(0)
        .predict(predict_request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(reply.answered_by.len(), 2);
}
