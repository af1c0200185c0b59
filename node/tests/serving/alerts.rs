//! Drift, quality, freshness, latency and error alerts reach a receiver and resolve when their cause clears, even if a node
//! fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_proto::v1;
use covey_testkit::leader::leader_of;
use covey_testkit::nodes::{Nodes, until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::durability::receiver::{self, Receiver, WebhookNotification};
use crate::serving::world::{self, DAY, Trip, inputs, keys, trips};
use crate::serving::{request, start_with_options, train_and_deploy};

const LIVE: &str = "deployment/live";
const VIEW: &str = "view/trips";
const PUSH: &str = "covey.v1.Features/Push";
const PUSHES: &str = "call/covey.v1.Features/Push";

async fn start() -> (Nodes, Receiver) {
    let receiver = Receiver::start().await;
    let file = receiver.file();
    let cluster = start_with_options(3, &["--alert-receivers", file.to_str().unwrap()]).await;
    (cluster, receiver)
}

/// Declares a rule through a node.
async fn apply_rule(cluster: &Nodes, node: usize, name: &str, watch: &str, of: &str, limit: f64) {
    let rule = v1::AlertRule {
        name: name.to_owned(),
        watch: watch.to_owned(),
        of: of.to_owned(),
        limit,
        repeat_micros: DAY,
        receivers: vec![receiver::NAME.to_owned()],
        ..v1::AlertRule::default()
    };
    declare(cluster, node, rule).await;
}

async fn declare(cluster: &Nodes, node: usize, rule: v1::AlertRule) {
    let request = v1::ApplyAlertRuleRequest { rule: Some(rule) };
    cluster.alerting(node).apply_alert_rule(request).await.unwrap();
}

/// Returns the notifications received so far for a rule.
async fn received(
    receiver: &Receiver,
    (rule, subject, state): (&str, &str, &str),
) -> Vec<WebhookNotification> {
    let mut notifications = receiver.wait_for(subject, state, 0).await;
    notifications.retain(|notification| notification.body["rule"] == rule);
    notifications
}

/// Repeats `action` until a rule has sent `count` notifications, and returns the last one.
async fn repeat_until_notified(
    receiver: &Receiver,
    expected: (&str, &str, &str),
    count: usize,
    action: impl AsyncFn(),
) -> WebhookNotification {
    until(&format!("{count} notifications for {expected:?}"), || async {
        action().await;
        let mut notifications = received(receiver, expected).await;
        (notifications.len() >= count).then(|| notifications.pop().unwrap())
    })
    .await
}

async fn wait_for_notification(receiver: &Receiver, expected: (&str, &str, &str)) -> WebhookNotification {
    repeat_until_notified(receiver, expected, 1, async || {}).await
}

/// Sends five pushes that fail because the view does not exist.
async fn send_failing_pushes(cluster: &Nodes, node: usize) {
    let request = v1::PushRequest {
        view: "nowhere".to_owned(),
        rows: Some(keys(&trips(0..1, 0.0)[..1])),
        ..v1::PushRequest::default()
    };
    for _ in 0..5 {
        cluster.features(node).push(request.clone()).await.unwrap_err();
    }
}

async fn predict(cluster: &Nodes, node: usize) {
    let predict_request = request(inputs(&trips(0..1, 0.0)[..1]), true);
    for _ in 0..5 {
        cluster
            .serving(node)
            .predict(predict_request.clone())
            .await
            .unwrap();
    }
}

/// Serves a day's trips, flushes their drift window, and records their labels.
pub(crate) async fn serve(cluster: &Nodes, day: &[Trip], is_late: fn(&Trip) -> bool) {
    world::push(cluster, day).await;
    let linearizable = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    let predict_request = v1::PredictRequest {
        as_of_micros: day.iter().map(|trip| trip.at + 1).collect(),
        ids: day.iter().map(|trip| trip.id.clone()).collect(),
        consistency: Some(v1::Consistency {
            kind: Some(linearizable),
        }),
        ..request(keys(day), false)
    };
    cluster.serving(1).predict(predict_request).await.unwrap();
    let deployment = "live".to_owned();
    let flush = v1::FlushDriftRequest {
        deployment: deployment.clone(),
    };
    cluster.monitoring(2).flush_drift(flush).await.unwrap();
    let label = |trip: &Trip| v1::Label {
        id: trip.id.clone(),
        label: f64::from(u8::from(is_late(trip))),
        class_name: String::new(),
    };
    let labels = v1::RecordLabelsRequest {
        deployment,
        labels: day.iter().map(label).collect(),
        request_id: i128::from(day[0].at).to_be_bytes().to_vec().into(),
        correct: false,
    };
    cluster.monitoring(0).record_labels(labels).await.unwrap();
}

/// Checks the details of the drift alert, the alert on a metric, and that one node exports the gauges.
async fn assert_model_signals(cluster: &Nodes, receiver: &Receiver) {
    let drift = wait_for_notification(receiver, ("drifts", LIVE, "raised"))
        .await
        .body;
    let details = &drift["details"];
    assert!(
        details["deployment"] == "live" && details["version"] == "1",
        "{drift}"
    );
    assert!(
        details["features"].as_str().unwrap().contains("trips__wind"),
        "{drift}"
    );
    let brier = wait_for_notification(receiver, ("brier", LIVE, "raised"))
        .await
        .body;
    assert_eq!(brier["details"]["metric"], "brier");
    let series = [
        "covey_drift_feature_detected{deployment=\"live\",feature=\"trips__wind\"} 1",
        "covey_quality{deployment=\"live\",metric=\"auc\",",
        "covey_recent_rollbacks{deployment=\"live\"} 0",
    ];
    until("exactly one node to export the gauges", || async {
        let mut exporters = 0;
        for node in 0..3 {
            let text = cluster.node(node).metrics();
            exporters += usize::from(series.iter().all(|series| text.contains(series)));
        }
        (exporters == 1).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn alertmanager_is_refreshed_without_a_quorum() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let name = receiver::NAME;
    let address = listener.local_addr().unwrap();
    std::fs::write(
        file.path(),
        format!("{name}:\n  url: http://{address}/\n  format: alertmanager\n"),
    )
    .unwrap();
    let posts = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&posts);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"}]")
                && stream.read_buf(&mut request).await.is_ok_and(|bytes| bytes > 0)
            {}
            counter.fetch_add(usize::from(request.ends_with(b"}]")), Ordering::Relaxed);
            drop(stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await);
        }
    });
    let path = file.path().to_str().unwrap();
    let mut cluster = start_with_options(3, &["--alert-receivers", path]).await;
    let more_than = async |count: usize| (posts.load(Ordering::Relaxed) > count).then_some(());
    apply_rule(&cluster, 0, "no-backup", "backup", "", 0.0).await;
    until("the alert", || more_than(0)).await;
    let leader = leader_of(&cluster, 0).await;
    // A linearizable read brings the survivor's replica up to date.
    cluster
        .alerting((leader + 2) % 3)
        .list_alert_rules(v1::ListAlertRulesRequest {})
        .await
        .unwrap();
    cluster.node_mut((leader + 1) % 3).kill();
    cluster.node_mut(leader).kill();
    let before = posts.load(Ordering::Relaxed);
    until("a refresh by the last node", || more_than(before)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drift_quality_and_freshness_alerts_fire_and_resolve() {
    let (cluster, receiver) = start().await;
    train_and_deploy(&cluster, 3).await;
    world::watch_wind(&cluster, "").await;
    apply_rule(&cluster, 0, "lenient", "freshness", "", 1e10).await;
    apply_rule(&cluster, 0, "others", "drift", "other*", 0.0).await;
    apply_rule(&cluster, 0, "drifts", "drift", "li*", 0.0).await;
    apply_rule(&cluster, 0, "bad", "quality", "live", 0.6).await;
    apply_rule(&cluster, 0, "stale", "freshness", "trips", 3_600.0).await;
    let brier = v1::AlertRule {
        name: "brier".to_owned(),
        watch: "quality".to_owned(),
        metric: "brier".to_owned(),
        above: true,
        limit: 0.01,
        repeat_micros: DAY,
        receivers: vec![receiver::NAME.to_owned()],
        ..v1::AlertRule::default()
    };
    declare(&cluster, 0, brier).await;

    serve(&cluster, &trips(4..5, 8.0), |trip| !trip.late).await;
    let triggered_at = Instant::now();
    let alerts = [
        ("drifts", LIVE, "trips__wind"),
        ("bad", LIVE, "version 1"),
        ("stale", VIEW, "2024-10"),
    ];
    let mut raised = Vec::new();
    for (rule, subject, part) in alerts {
        let notification = wait_for_notification(&receiver, (rule, subject, "raised")).await;
        assert!(
            notification.body["what"].as_str().unwrap().contains(part),
            "{notification:?}"
        );
        assert!(notification.is_signed);
        raised.push(notification.id);
    }
    assert!(
        triggered_at.elapsed() < Duration::from_secs(10),
        "{:?}",
        triggered_at.elapsed()
    );

    assert_model_signals(&cluster, &receiver).await;

    serve(&cluster, &trips(5..6, 0.0), |trip| trip.late).await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let mut new = trips(6..7, 0.0).remove(0);
    new.at = i64::try_from(now.as_micros()).unwrap() - 1_000_000;
    world::push(&cluster, &[new]).await;
    for ((rule, subject, _), id) in alerts.into_iter().zip(raised) {
        let end = wait_for_notification(&receiver, (rule, subject, "ended")).await;
        assert_eq!(end.id, format!("{id}-end"));
    }
    assert!(received(&receiver, ("lenient", VIEW, "raised")).await.is_empty());
    assert!(received(&receiver, ("others", LIVE, "raised")).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn latency_and_error_alerts_keep_their_ids_across_leader_failure_and_resolve() {
    let (mut cluster, receiver) = start().await;
    train_and_deploy(&cluster, 3).await;
    apply_rule(&cluster, 0, "lenient", "latency", "", 60.0).await;
    apply_rule(&cluster, 0, "slow", "latency", "live", 1e-6).await;
    apply_rule(&cluster, 0, "failing", "errors", PUSH, 0.5).await;
    let slow = ("slow", LIVE, "raised");
    let failing = ("failing", PUSHES, "raised");
    let first = [
        repeat_until_notified(&receiver, slow, 1, async || predict(&cluster, 1).await).await,
        repeat_until_notified(&receiver, failing, 1, async || {
            send_failing_pushes(&cluster, 2).await
        })
        .await,
    ];

    // The next leader has seen none of these requests.
    let killed = leader_of(&cluster, 0).await;
    let prior_count = [
        received(&receiver, slow).await.len(),
        received(&receiver, failing).await.len(),
    ];
    cluster.node_mut(killed).kill();
    for ((alert, first), prior_count) in [slow, failing].into_iter().zip(first).zip(prior_count) {
        let again = repeat_until_notified(&receiver, alert, prior_count + 1, async || {}).await;
        assert_eq!(again.id, first.id);
        assert!(received(&receiver, (alert.0, alert.1, "ended")).await.is_empty());
    }

    let survivor = (killed + 1) % 3;
    apply_rule(&cluster, survivor, "slow", "latency", "live", 60.0).await;
    let mut rows = keys(&trips(0..1, 0.0)[..1]);
    let values = world::values(&trips(0..1, 0.0)[..1]);
    rows.columns.extend(values);
    let good = v1::PushRequest {
        view: "trips".to_owned(),
        rows: Some(rows),
        ..v1::PushRequest::default()
    };
    let healthy_traffic = async || {
        predict(&cluster, survivor).await;
        // A few may fail while groups elect their leaders.
        drop(cluster.features(survivor).push(good.clone()).await);
    };
    repeat_until_notified(&receiver, ("slow", LIVE, "ended"), 1, &healthy_traffic).await;
    repeat_until_notified(&receiver, ("failing", PUSHES, "ended"), 1, &healthy_traffic).await;
    assert!(received(&receiver, ("lenient", LIVE, "raised")).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn recent_errors_still_count_after_their_node_dies() {
    let (mut cluster, receiver) = start().await;
    let other = (leader_of(&cluster, 0).await + 1) % 3;
    apply_rule(&cluster, 0, "failing", "errors", PUSH, 0.5).await;
    let failing = ("failing", PUSHES, "raised");
    repeat_until_notified(&receiver, failing, 1, async || {
        send_failing_pushes(&cluster, other).await
    })
    .await;
    cluster.node_mut(other).kill();
    // By the time the second alert arrives, the rules have been evaluated at least once without the node.
    let dead_node = format!("node/n{}", other + 1);
    for name in ["gone", "still-gone"] {
        apply_rule(&cluster, (other + 1) % 3, name, "node", "", 0.0).await;
        wait_for_notification(&receiver, (name, &dead_node, "raised")).await;
    }
    assert!(received(&receiver, ("failing", PUSHES, "ended")).await.is_empty());
}
