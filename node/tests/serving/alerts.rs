//! Drift, quality, freshness, latency and error alerts reach a receiver and resolve when their cause clears, even if a node
//! fails.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_proto::v1;
use covey_proto::v1::alerting_client::AlertingClient;
use covey_proto::v1::cluster_client::ClusterClient;
use tokio::time::Instant;

use crate::durability::receiver::{self, Letter, Receiver};
use crate::serving::cluster::{Cluster, until};
use crate::serving::world::{self, DAY, Trip, inputs, keys, trips};
use crate::serving::{learn, request};

const LIVE: &str = "deployment/live";
const VIEW: &str = "view/trips";
const PUSH: &str = "covey.v1.Features/Push";
const PUSHES: &str = "call/covey.v1.Features/Push";

async fn start() -> (Cluster, Receiver) {
    let receiver = Receiver::start().await;
    let file: &'static str = receiver.file().to_str().unwrap().to_owned().leak();
    let options = vec!["--alert-receivers", file].leak();
    (Cluster::start_with_options(3, options).await, receiver)
}

/// Declares a rule through a node.
async fn rule(cluster: &Cluster, node: usize, name: &str, (watch, of, limit): (&str, &str, f64)) {
    let rule = v1::AlertRule {
        name: name.to_owned(),
        watch: watch.to_owned(),
        of: of.to_owned(),
        limit,
        repeat_micros: DAY,
        receivers: vec![receiver::NAME.to_owned()],
        ..v1::AlertRule::default()
    };
    let alerting = AlertingClient::connect(format!("http://{}", cluster.address(node))).await;
    let request = v1::ApplyAlertRuleRequest { rule: Some(rule) };
    alerting.unwrap().apply_alert_rule(request).await.unwrap();
}

/// Returns the notifications received so far for a rule.
async fn came(receiver: &Receiver, (rule, subject, state): (&str, &str, &str)) -> Vec<Letter> {
    let mut letters = receiver.letters(subject, state, 0).await;
    letters.retain(|letter| letter.body["rule"] == rule);
    letters
}

/// Repeats `meanwhile` until a rule has sent `count` notifications, and returns the last one.
async fn told_while(
    receiver: &Receiver,
    wanted: (&str, &str, &str),
    count: usize,
    meanwhile: impl AsyncFn(),
) -> Letter {
    until(&format!("{count} notifications for {wanted:?}"), || async {
        meanwhile().await;
        let mut letters = came(receiver, wanted).await;
        (letters.len() >= count).then(|| letters.pop().unwrap())
    })
    .await
}

async fn told(receiver: &Receiver, wanted: (&str, &str, &str)) -> Letter {
    told_while(receiver, wanted, 1, async || {}).await
}

/// The position of the node that leads the control group.
async fn leader(cluster: &Cluster) -> usize {
    let client = ClusterClient::connect(format!("http://{}", cluster.address(0))).await;
    let client = client.unwrap();
    until("the control group to have a leader", || async {
        let request = v1::ListGroupsRequest { all_nodes: true };
        let replicas = client
            .clone()
            .list_groups(request)
            .await
            .ok()?
            .into_inner()
            .replicas;
        let leader = replicas
            .iter()
            .find(|each| each.group == 0 && each.role == "leader")?;
        (0..3).find(|position| leader.node == format!("n{}", position + 1))
    })
    .await
}

/// Sends five pushes that fail because the view does not exist.
async fn push_in_vain(cluster: &Cluster, node: usize) {
    let request = v1::PushRequest {
        view: "nowhere".to_owned(),
        rows: Some(keys(&trips(0..1, 0.0)[..1])),
        ..v1::PushRequest::default()
    };
    for _ in 0..5 {
        cluster.features(node).push(request.clone()).await.unwrap_err();
    }
}

async fn predict(cluster: &Cluster, node: usize) {
    let asked = request(inputs(&trips(0..1, 0.0)[..1]), true);
    for _ in 0..5 {
        cluster.serving(node).predict(asked.clone()).await.unwrap();
    }
}

/// Serves a day's trips, flushes their drift window, and records their labels.
pub(crate) async fn serve(cluster: &Cluster, day: &[Trip], is_late: fn(&Trip) -> bool) {
    world::push(cluster, day).await;
    let fresh = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    let asked = v1::PredictRequest {
        as_of_micros: day.iter().map(|trip| trip.at + 1).collect(),
        ids: day.iter().map(|trip| trip.id.clone()).collect(),
        consistency: Some(v1::Consistency { kind: Some(fresh) }),
        ..request(keys(day), false)
    };
    cluster.serving(1).predict(asked).await.unwrap();
    let deployment = "live".to_owned();
    let flush = v1::FlushDriftRequest {
        deployment: deployment.clone(),
    };
    cluster.monitoring(2).flush_drift(flush).await.unwrap();
    let label = |trip: &Trip| v1::Label {
        id: trip.id.clone(),
        label: f64::from(u8::from(is_late(trip))),
    };
    let labels = v1::RecordLabelsRequest {
        deployment,
        labels: day.iter().map(label).collect(),
        request_id: i128::from(day[0].at).to_be_bytes().to_vec().into(),
    };
    cluster.monitoring(0).record_labels(labels).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn drift_bad_quality_and_stale_rows_are_told_and_so_are_their_ends() {
    let (cluster, receiver) = start().await;
    learn(&cluster, 3).await;
    world::watch_wind(&cluster, "").await;
    rule(&cluster, 0, "lenient", ("freshness", "", 1e10)).await;
    rule(&cluster, 0, "others", ("drift", "other*", 0.0)).await;
    rule(&cluster, 0, "drifts", ("drift", "li*", 0.0)).await;
    rule(&cluster, 0, "bad", ("quality", "live", 0.6)).await;
    rule(&cluster, 0, "stale", ("freshness", "trips", 3_600.0)).await;

    serve(&cluster, &trips(4..5, 8.0), |trip| !trip.late).await;
    let caused = Instant::now();
    let alerts = [
        ("drifts", LIVE, "trips__wind"),
        ("bad", LIVE, "version 1"),
        ("stale", VIEW, "2024-10"),
    ];
    let mut raised = Vec::new();
    for (rule, subject, part) in alerts {
        let letter = told(&receiver, (rule, subject, "raised")).await;
        assert!(letter.body["what"].as_str().unwrap().contains(part), "{letter:?}");
        assert!(letter.is_signed);
        raised.push(letter.id);
    }
    assert!(
        caused.elapsed() < Duration::from_secs(10),
        "{:?}",
        caused.elapsed()
    );

    serve(&cluster, &trips(5..6, 0.0), |trip| trip.late).await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let mut new = trips(6..7, 0.0).remove(0);
    new.at = i64::try_from(now.as_micros()).unwrap() - 1_000_000;
    world::push(&cluster, &[new]).await;
    for ((rule, subject, _), id) in alerts.into_iter().zip(raised) {
        let end = told(&receiver, (rule, subject, "ended")).await;
        assert_eq!(end.id, format!("{id}-end"));
    }
    assert!(came(&receiver, ("lenient", VIEW, "raised")).await.is_empty());
    assert!(came(&receiver, ("others", LIVE, "raised")).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_on_latency_and_errors_keep_their_ids_when_the_leader_is_killed_and_end_when_all_is_well() {
    let (mut cluster, receiver) = start().await;
    learn(&cluster, 3).await;
    rule(&cluster, 0, "lenient", ("latency", "", 60.0)).await;
    rule(&cluster, 0, "slow", ("latency", "live", 1e-6)).await;
    rule(&cluster, 0, "failing", ("errors", PUSH, 0.5)).await;
    let (slow, failing) = (("slow", LIVE, "raised"), ("failing", PUSHES, "raised"));
    let first = [
        told_while(&receiver, slow, 1, async || predict(&cluster, 1).await).await,
        told_while(&receiver, failing, 1, async || push_in_vain(&cluster, 2).await).await,
    ];

    // The next leader has seen none of these requests.
    let killed = leader(&cluster).await;
    let known = [
        came(&receiver, slow).await.len(),
        came(&receiver, failing).await.len(),
    ];
    cluster.kill(killed).await;
    for ((alert, first), known) in [slow, failing].into_iter().zip(first).zip(known) {
        let again = told_while(&receiver, alert, known + 1, async || {}).await;
        assert_eq!(again.id, first.id);
        assert!(came(&receiver, (alert.0, alert.1, "ended")).await.is_empty());
    }

    let left = (killed + 1) % 3;
    rule(&cluster, left, "slow", ("latency", "live", 60.0)).await;
    let mut rows = keys(&trips(0..1, 0.0)[..1]);
    let values = world::values(&trips(0..1, 0.0)[..1]);
    rows.columns.extend(values);
    let good = v1::PushRequest {
        view: "trips".to_owned(),
        rows: Some(rows),
        ..v1::PushRequest::default()
    };
    let well = async || {
        predict(&cluster, left).await;
        // A few may fail while groups elect their leaders.
        drop(cluster.features(left).push(good.clone()).await);
    };
    told_while(&receiver, ("slow", LIVE, "ended"), 1, &well).await;
    told_while(&receiver, ("failing", PUSHES, "ended"), 1, &well).await;
    assert!(came(&receiver, ("lenient", LIVE, "raised")).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_the_last_minute_count_although_their_node_is_gone() {
    let (mut cluster, receiver) = start().await;
    let other = (leader(&cluster).await + 1) % 3;
    rule(&cluster, 0, "failing", ("errors", PUSH, 0.5)).await;
    let failing = ("failing", PUSHES, "raised");
    told_while(&receiver, failing, 1, async || {
        push_in_vain(&cluster, other).await
    })
    .await;
    cluster.kill(other).await;
    // By the time the second alert arrives, the rules have been evaluated at least once without the node.
    let gone = format!("node/n{}", other + 1);
    for name in ["gone", "still-gone"] {
        rule(&cluster, (other + 1) % 3, name, ("node", "", 0.0)).await;
        told(&receiver, (name, &gone, "raised")).await;
    }
    assert!(came(&receiver, ("failing", PUSHES, "ended")).await.is_empty());
}
