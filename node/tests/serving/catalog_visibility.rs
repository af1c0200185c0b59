//! Once one node acknowledges a catalog change, it is visible on all nodes.

use covey_proto::v1;
use covey_testkit::nodes::until;
use tonic::Code;

use crate::serving::world::{self, keys, trips};
use crate::serving::{request, start_with_model, start_with_options};

const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn a_service_declared_on_one_node_is_immediately_readable_on_all() {
    let cluster = start_with_options(NODES, &[]).await;
    world::declare(&cluster).await;
    for round in 0..10 {
        let name = format!("delay_{round}");
        let selection = v1::ViewSelection {
            view: "trips".to_owned(),
            features: vec!["wind".to_owned()],
            ..v1::ViewSelection::default()
        };
        let declared = v1::ApplyCatalogRequest {
            services: vec![v1::FeatureService {
                name: name.clone(),
                views: vec![selection],
                ..v1::FeatureService::default()
            }],
            ..v1::ApplyCatalogRequest::default()
        };
        cluster
            .features(round % NODES)
            .apply_catalog(declared)
            .await
            .unwrap();
        for node in 0..NODES {
            let read_request = v1::GetOnlineFeaturesRequest {
                service: name.clone(),
                entities: Some(keys(&trips(0..1, 0.0)[..1])),
                ..v1::GetOnlineFeaturesRequest::default()
            };
            let result = cluster.features(node).get_online_features(read_request).await;
            assert!(result.is_ok(), "round {round}, node {node}: {result:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_deployment_never_serves_the_model_of_the_deleted_one() {
    // One node has no replica, and forwards its requests.
    let cluster = start_with_model(NODES, 2).await;
    world::train_model(&cluster, "other", "second", 0.1, "champion").await;
    let query = request(keys(&trips(0..1, 0.0)[..1]), false);
    for (round, model) in ["other", "delay"].repeat(NODES).into_iter().enumerate() {
        let node = round % NODES;
        let name = "live".to_owned();
        let removal = v1::RemoveDeploymentRequest { name: name.clone() };
        cluster.serving(node).remove_deployment(removal).await.unwrap();
        let spec = Some(v1::DeploymentSpec {
            name,
            model: model.to_owned(),
            target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
            replicas: 2,
            ..v1::DeploymentSpec::default()
        });
        let declaration = v1::ApplyDeploymentRequest { spec };
        cluster.serving(node).apply_deployment(declaration).await.unwrap();
        let reply = until("the first prediction", async || {
            let result = cluster.serving(node).predict(query.clone()).await;
            result
                .inspect_err(|status| assert_eq!(status.code(), Code::Unavailable, "{status}"))
                .ok()
        })
        .await;
        assert_eq!(reply.into_inner().model, model, "round {round}");
        world::wait_until_ready(&cluster, "live", 2, 1).await;
    }
}
