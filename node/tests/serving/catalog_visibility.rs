//! Once one node acknowledges a catalog change, it is visible on all nodes.

use covey_proto::v1;

use crate::serving::start_with_options;
use crate::serving::world::{self, keys, trips};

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
