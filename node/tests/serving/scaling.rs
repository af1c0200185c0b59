//! Autoscaling: replicas scale out under load, down to zero when idle, and up again on the next request.

use std::cell::RefCell;

use covey_proto::v1;
use covey_proto::v1::scaling::Target;
use covey_testkit::nodes::{Nodes, until};
use futures::future::join_all;

use crate::serving::models::metric;
use crate::serving::world::{inputs, trips};
use crate::serving::{request, start_with_faults, train_and_deploy};

async fn scaling_status(cluster: &Nodes) -> Option<v1::Scaled> {
    let name = "live".to_owned();
    let mut client = cluster.serving(0);
    let listed = client.list_deployments(v1::ListDeploymentsRequest { name }).await;
    listed.ok()?.into_inner().deployments.remove(0).scaled
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_scale_out_under_load_to_zero_when_idle_and_up_on_demand() {
    // A slow model, so that requests queue up.
    let cluster = start_with_faults(&["serving::model=sleep(20)"]).await;
    train_and_deploy(&cluster, 1).await;
    let mut client = cluster.serving(0);
    let listed = client
        .list_deployments(v1::ListDeploymentsRequest::default())
        .await;
    let spec = listed.unwrap().into_inner().deployments.remove(0).spec;
    let scaling = v1::Scaling {
        min: 0,
        max: 4,
        target: Some(Target::InFlight(2.0)),
        calm_micros: Some(1_000_000),
    };
    let spec = spec.map(|spec| v1::DeploymentSpec {
        scaling: Some(scaling),
        ..spec
    });
    let declared = v1::ApplyDeploymentRequest { spec };
    cluster.serving(0).apply_deployment(declared).await.unwrap();

    // Use distinct trips, because predictions for identical inputs are cached.
    let trips = RefCell::new(trips(0..50, 0.0));
    let predict = async |_: usize| {
        let one = request(inputs(&[trips.borrow_mut().pop().unwrap()]), true);
        cluster.serving(0).predict(one).await.unwrap().into_inner()
    };
    let scaled = until("the deployment to scale out", async || {
        join_all((0..32).map(&predict)).await;
        scaling_status(&cluster)
            .await
            .filter(|scaled| scaled.replicas == 4)
    })
    .await;
    let last = scaled.history.last().unwrap();
    assert!(last.reason.contains("in flight"), "{}", last.reason);

    // A surplus replica keeps serving until its node stops it, which removes its queue from the metrics.
    let has_queue = || metric(&cluster, "covey_replica_queue_depth{deployment=\"live\"}").is_some();
    assert!(has_queue());
    until("the deployment to scale to zero", async || {
        scaling_status(&cluster)
            .await
            .filter(|scaled| scaled.replicas == 0 && !has_queue())
    })
    .await;
    assert_eq!(
        predict(0).await.predictions.len(),
        1,
        "the first request waits for a replica"
    );
    let history = scaling_status(&cluster).await.unwrap().history;
    let after_zero = history.iter().skip_while(|change| change.replicas > 0).nth(1);
    assert_eq!(after_zero.unwrap().reason, "somebody asks");
}
