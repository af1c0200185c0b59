//! New versions roll out in steps or roll back automatically, even if the coordinating node dies.

use std::cell::RefCell;
use std::collections::BTreeMap;

use covey_proto::v1;
use covey_proto::v1::rollout::{Limits, Step};
use covey_proto::v1::steer_rollout_request::Order;
use covey_testkit::leader::leader_of;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;

use crate::serving::world::{self, Trip, keys, trips};
use crate::serving::{alerts, request, start_with_model};

/// A shadow step and a canary step of one second each. The versions' predictions may differ by 0.05.
fn stepwise() -> v1::Rollout {
    let step = |share| Step {
        share,
        hold_micros: Some(1_000_000),
    };
    let limits = Limits {
        requests_min: 20,
        difference: Some(0.05),
        ..Limits::default()
    };
    v1::Rollout {
        steps: vec![step(0.0), step(0.5)],
        limits: Some(limits),
        by: Vec::new(),
    }
}

async fn rollout_status(cluster: &Nodes, node: usize) -> Option<v1::RolloutStatus> {
    let name = "live".to_owned();
    let mut client = cluster.serving(node);
    let listed = client.list_deployments(v1::ListDeploymentsRequest { name }).await;
    listed.ok()?.into_inner().deployments.remove(0).rollout
}

/// The sequence of versions that served each trip.
type ServedVersions = RefCell<BTreeMap<String, Vec<u64>>>;

/// Requests predictions for these trips, singly and as a batch, and records the serving versions. No request may fail.
async fn send_traffic(cluster: &Nodes, nodes: &[usize], trips: &[Trip], served: &ServedVersions) {
    for (index, trip) in trips.iter().enumerate() {
        let node = nodes[index % nodes.len()];
        let one = request(keys(std::slice::from_ref(trip)), false);
        let reply = cluster.serving(node).predict(one).await.unwrap().into_inner();
        let mut served = served.borrow_mut();
        let versions = served.entry(trip.id.clone()).or_default();
        if versions.last() != Some(&reply.version) {
            versions.push(reply.version);
        }
    }
    let mut client = cluster.serving(nodes[0]);
    let all = client.predict(request(keys(trips), false)).await.unwrap();
    let all = all.into_inner();
    assert!(all.predictions.iter().all(|prediction| !prediction.is_nan()));
    assert!(all.answered.is_empty() || all.answered.len() == trips.len());
}

/// Starts three nodes with a deployment that uses `rollout`.
async fn with_rollout(rollout: v1::Rollout) -> Nodes {
    let cluster = start_with_model(3, 3).await;
    let mut client = cluster.serving(0);
    let listed = client
        .list_deployments(v1::ListDeploymentsRequest::default())
        .await;
    let spec = listed.unwrap().into_inner().deployments.remove(0).spec.unwrap();
    let spec = v1::DeploymentSpec {
        rollout: Some(rollout),
        ..spec
    };
    let declared = v1::ApplyDeploymentRequest { spec: Some(spec) };
    cluster.serving(0).apply_deployment(declared).await.unwrap();
    until("the first version to be known", async || {
        rollout_status(&cluster, 0)
            .await
            .filter(|status| status.stable == 1)
    })
    .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worse_version_rolls_back_after_the_node_that_started_the_rollout_dies() {
    let mut cluster = with_rollout(stepwise()).await;
    let worse = world::train(&cluster, "worse", 0.000_01, "champion").await;
    until("the first step to begin", async || {
        rollout_status(&cluster, 0)
            .await
            .filter(|status| status.step == 1)
    })
    .await;
    let leader = leader_of(&cluster, 0).await;
    cluster.node_mut(leader).kill();
    let survivors: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let sample = &trips(0..1, 0.0)[..30];
    let served = ServedVersions::default();
    let status = until("the worse version to roll back", async || {
        send_traffic(&cluster, &survivors, sample, &served).await;
        rollout_status(&cluster, survivors[0])
            .await
            .filter(|status| status.refused == worse)
    })
    .await;
    assert!(
        status.history.last().unwrap().reason.contains("differ by"),
        "{status:?}"
    );
    assert!(served.borrow().values().all(|versions| *versions == [1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worse_version_rolls_back_and_a_good_one_is_promoted_despite_leader_failure() {
    let mut cluster = with_rollout(stepwise()).await;
    let sample = &trips(0..1, 0.0)[..30];
    let served = ServedVersions::default();
    // Regularization this strong makes the model nearly constant.
    let worse = world::train(&cluster, "worse", 0.000_01, "champion").await;
    let status = until("the worse version to roll back", async || {
        send_traffic(&cluster, &[0, 1, 2], sample, &served).await;
        rollout_status(&cluster, 1)
            .await
            .filter(|status| status.refused == worse)
    })
    .await;
    assert!(
        served.borrow().values().all(|versions| *versions == [1]),
        "a shadow version serves no responses"
    );
    let last = status.history.last().unwrap();
    assert_eq!((last.to.as_str(), status.stable), ("rolled_back", 1));
    assert!(last.reason.contains("differ by"), "{}", last.reason);

    let better = world::train(&cluster, "better", 2.0, "champion").await;
    until("the canary to begin", async || {
        send_traffic(&cluster, &[0, 1, 2], sample, &served).await;
        rollout_status(&cluster, 0)
            .await
            .filter(|status| status.step == 2)
    })
    .await;
    let leader = leader_of(&cluster, 0).await;
    cluster.node_mut(leader).kill();
    let survivors: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let status = until("the good version to be promoted", async || {
        send_traffic(&cluster, &survivors, sample, &served).await;
        rollout_status(&cluster, survivors[0])
            .await
            .filter(|status| status.stable == better)
    })
    .await;
    assert_eq!(status.history.last().unwrap().to, "promoted");
    until("the good version to serve all traffic", async || {
        let served = ServedVersions::default();
        send_traffic(&cluster, &survivors, sample, &served).await;
        let all = served.borrow().values().all(|versions| *versions == [better]);
        all.then_some(())
    })
    .await;
    let moved = served.borrow();
    let violation = moved
        .iter()
        .find(|(_, versions)| ![&[1][..], &[1, better], &[better]].contains(&&versions[..]));
    assert_eq!(violation, None, "an entity routed to the new version stays on it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_exceeds_the_latency_limit_rolls_back() {
    let limits = Limits {
        requests_min: 20,
        latency_micros: Some(1),
        ..Limits::default()
    };
    let limits = Some(limits);
    let cluster = with_rollout(v1::Rollout { limits, ..stepwise() }).await;
    let slow = world::train(&cluster, "slow", 2.0, "champion").await;
    let status = until("the slow version to roll back", async || {
        send_traffic(
            &cluster,
            &[0, 1, 2],
            &trips(0..1, 0.0)[..30],
            &ServedVersions::default(),
        )
        .await;
        rollout_status(&cluster, 0)
            .await
            .filter(|status| status.refused == slow)
    })
    .await;
    assert_eq!(
        (status.stable, status.history.last().unwrap().to.as_str()),
        (1, "rolled_back")
    );
}

/// A cluster whose canary cannot see the wind and waits only for labels, and that version's number.
async fn with_blind_canary() -> (Nodes, u64) {
    let limits = Some(Limits {
        requests_min: 20,
        auc_loss: Some(0.1),
        labels_min: 50,
        ..Limits::default()
    });
    let steps = stepwise().steps.split_off(1);
    let cluster = with_rollout(v1::Rollout {
        steps,
        limits,
        by: Vec::new(),
    })
    .await;
    world::watch_wind(&cluster, "").await;
    let without_wind = v1::JobSpec {
        algorithm: "logistic_regression".to_owned(),
        exclude: vec!["trips__wind".to_owned()],
        model: "delay".to_owned(),
        alias: "champion".to_owned(),
        ..v1::JobSpec::default()
    };
    let blind = world::train_as(&cluster, "blind", without_wind).await;
    until("the canary to wait only for labels", async || {
        send_traffic(
            &cluster,
            &[0, 1, 2],
            &trips(0..1, 0.0)[..30],
            &ServedVersions::default(),
        )
        .await;
        rollout_status(&cluster, 0)
            .await
            .filter(|status| status.waits_for.contains("labels"))
    })
    .await;
    (cluster, blind)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_with_worse_auc_on_labels_rolls_back_under_a_new_leader() {
    let (mut cluster, blind) = with_blind_canary().await;
    steer(&cluster, 0, Order::Pause).await.unwrap();
    alerts::serve(&cluster, &trips(4..5, 0.0), |trip| trip.late).await;
    until("all rows of the request to be compared", async || {
        let evidence = rollout_status(&cluster, 0).await?.evidence?;
        (evidence.labels == 200).then_some(())
    })
    .await;
    let leader = leader_of(&cluster, 0).await;
    cluster.node_mut(leader).kill();
    let survivor = (leader + 1) % 3;
    until("the rollout to resume", async || {
        steer(&cluster, survivor, Order::Resume).await
    })
    .await;
    let status = until("the blind version to roll back", async || {
        rollout_status(&cluster, survivor)
            .await
            .filter(|status| status.refused == blind)
    })
    .await;
    let last = status.history.last().unwrap();
    assert!(
        status.stable == 1 && last.reason.contains("`auc` fails"),
        "{status:?}"
    );
}

/// Applies a manual action; `None` if it fails.
async fn steer(cluster: &Nodes, node: usize, order: Order) -> Option<()> {
    let request = v1::SteerRolloutRequest {
        name: "live".to_owned(),
        order: order.into(),
        reason: "test".to_owned(),
    };
    cluster.serving(node).steer_rollout(request).await.ok().map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_fails_requests_the_stable_one_serves_rolls_back() {
    let cluster = with_rollout(stepwise()).await;
    // The new version needs a column that callers do not send.
    let view = v1::ViewSelection {
        view: "trips".to_owned(),
        features: vec!["wind".to_owned()],
        ..v1::ViewSelection::default()
    };
    let gusts = v1::RequestFeature {
        name: "gusts".to_owned(),
        data_type: v1::DataType::Float64.into(),
        ..v1::RequestFeature::default()
    };
    let declared = v1::ApplyCatalogRequest {
        services: vec![v1::FeatureService {
            name: "gusty".to_owned(),
            views: vec![view],
            request: vec![gusts],
            ..v1::FeatureService::default()
        }],
        ..v1::ApplyCatalogRequest::default()
    };
    cluster.features(0).apply_catalog(declared).await.unwrap();
    let served = ServedVersions::default();
    send_traffic(&cluster, &[0, 1, 2], &trips(0..1, 0.0)[..30], &served).await;
    let terminal = Terminal::new(cluster.node(0));
    let file = terminal.file("model", BY_GUSTS);
    terminal.succeeds(&format!(
        "model import delay --service gusty --alias champion --file {file}"
    ));

    let reason = rollback_reason(&cluster, 1, &served).await;
    assert!(reason.contains("needs the column `gusts`"), "{reason}");
    // A retry overrides the takeover check, so the version reaches the shadow step.
    steer(&cluster, 0, Order::Retry).await.unwrap();
    let reason = rollback_reason(&cluster, 2, &served).await;
    assert!(reason.contains("fail"), "{reason}");
    assert!(served.borrow().values().all(|versions| *versions == [1]));
}

/// Sends traffic until the rollout with this number has rolled back version 2.
async fn rollback_reason(cluster: &Nodes, number: u64, served: &ServedVersions) -> String {
    let mut status = until("the failing version to roll back", async || {
        send_traffic(cluster, &[0, 1, 2], &trips(0..1, 0.0)[..30], served).await;
        rollout_status(cluster, 0)
            .await
            .filter(|status| (status.number, status.refused) == (number, 2))
    })
    .await;
    status.history.pop().unwrap().reason
}

/// A LightGBM model: a trip is likely to be late if there are gusts of more than 20.
const BY_GUSTS: &str = "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nlabel_index=0\nmax_feature_idx=1\n\
    objective=binary sigmoid:1\nfeature_names=trips__wind gusts\nfeature_infos=[0:10] [0:100]\ntree_sizes=300\n\n\
    Tree=0\nnum_leaves=2\nnum_cat=0\nsplit_feature=1\nthreshold=20\ndecision_type=2\nleft_child=-1\nright_child=-2\n\
    leaf_value=-1 1\nis_linear=0\nshrinkage=1\n\n\nend of trees\n\n\
    parameters:\n[boosting: gbdt]\nend of parameters\n\npandas_categorical:null\n";
