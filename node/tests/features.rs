//! The feature store of a real node, used through the public API only.

pub(crate) mod definitions;
mod erasure;
mod hot_entities;
mod loads;
mod retention;
mod roles;
mod training_serving_skew;
mod training_sets;

use std::collections::BTreeSet;

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::nodes::Nodes;
use futures::StreamExt as _;
use tonic::transport::Channel;
use tonic::{Code, Status};

use definitions::{HOUR, NOON, catalog, float, integer, null, push, table, text, timestamp, winds};

type Features = FeaturesClient<Channel>;

/// A node with the declared catalog.
async fn start_with_catalog() -> (Nodes, Features) {
    let nodes = Nodes::start(1, 4).await;
    let mut features = nodes.features(0);
    features.apply_catalog(catalog()).await.unwrap();
    (nodes, features)
}

/// Reads the service `delays` for some airports, each just after its own full hour, counted from noon.
async fn read(features: &mut Features, origins: &[&str], hours: &[i64]) -> v1::GetOnlineFeaturesReply {
    read_as(features, origins, hours, false).await
}

async fn read_as(
    features: &mut Features,
    origins: &[&str],
    hours: &[i64],
    packed: bool,
) -> v1::GetOnlineFeaturesReply {
    let entities = table([
        ("origin", origins.iter().map(|origin| text(origin)).collect()),
        ("hour", origins.iter().map(|_| integer(12)).collect()),
    ]);
    let request = v1::GetOnlineFeaturesRequest {
        service: "delays".to_owned(),
        entities: Some(entities),
        as_of_micros: hours.iter().map(|hours| NOON + hours * HOUR + 1).collect(),
        consistency: Some(linearizable()),
        packed,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    features.get_online_features(request).await.unwrap().into_inner()
}

fn linearizable() -> v1::Consistency {
    let kind = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    v1::Consistency { kind: Some(kind) }
}

fn column<'a>(reply: &'a v1::GetOnlineFeaturesReply, name: &str) -> &'a [v1::Value] {
    let columns = &reply.features.as_ref().unwrap().columns;
    &columns.iter().find(|column| column.name == name).unwrap().values
}

fn statuses(reply: &v1::GetOnlineFeaturesReply, name: &str) -> Vec<v1::FeatureStatus> {
    let columns = &reply.features.as_ref().unwrap().columns;
    let position = columns.iter().position(|column| column.name == name).unwrap();
    reply.statuses[position].statuses().collect()
}

async fn dead_letters(features: &mut Features) -> Vec<v1::DeadLetter> {
    let request = v1::ListDeadLettersRequest {
        view: "weather".to_owned(),
        limit: 0,
    };
    features
        .list_dead_letters(request)
        .await
        .unwrap()
        .into_inner()
        .letters
}

/// The stable name of an error, and its message.
fn code_and_message(status: &Status) -> (&str, &str) {
    (
        status.metadata().get("covey-code").unwrap().to_str().unwrap(),
        status.message(),
    )
}

#[tokio::test]
async fn pushed_rows_are_read_with_their_windows_and_statuses() {
    let (_nodes, mut features) = start_with_catalog().await;
    let rows = winds(&[("JFK", -2, 2.0), ("JFK", -1, 4.0), ("LGA", -8, 1.0)]);
    let reply = features.push(push("weather", rows)).await.unwrap().into_inner();
    assert_eq!((reply.accepted, reply.refused.len()), (3, 0));

    let reply = read(&mut features, &["JFK", "LGA", "EWR"], &[0]).await;
    assert_eq!(column(&reply, "weather__wind"), [float(4.0), null(), null()]);
    let found = statuses(&reply, "weather__wind");
    use v1::FeatureStatus::{NotFound, Null, OutsideMaxAge, Present};
    assert_eq!(found, [Present, OutsideMaxAge, NotFound]);
    assert_eq!(statuses(&reply, "weather__gust")[0], Null);
    assert_eq!(
        column(&reply, "weather__wind_mean_3h"),
        [float(3.0), null(), null()]
    );
    assert_eq!(
        column(&reply, "weather__wind_count_3h"),
        [integer(2), integer(0), integer(0)]
    );
    assert_eq!(column(&reply, "hour")[0], integer(12));
    assert!(!reply.read_point.unwrap().positions.is_empty());

    let packed = read_as(&mut features, &["JFK", "LGA", "EWR"], &[0], true).await;
    let names = packed.packed.iter().map(|feature| &feature.name);
    let columns = reply.features.iter().flat_map(|table| &table.columns);
    assert!(names.eq(columns.map(|column| &column.name)));
    let mut features = packed.packed.iter();
    let wind = features.find(|feature| feature.name == "weather__wind").unwrap();
    let Some(v1::value::Kind::Float64List(numbers)) = &wind.list.as_ref().unwrap().kind else {
        panic!("{wind:?}")
    };
    assert_eq!(numbers.values, [4.0, 0.0, 0.0]);
    assert_eq!(wind.statuses().collect::<Vec<_>>(), found);
    assert!(
        packed.packed.last().unwrap().statuses.is_empty(),
        "every row has an hour"
    );
}

#[tokio::test]
async fn a_push_with_a_mismatched_schema_is_rejected_entirely() {
    let (_nodes, mut features) = start_with_catalog().await;
    let at = || ("event_time", vec![timestamp(NOON)]);
    let bad = [
        (
            table([("origin", vec![text("JFK")]), at(), ("windy", vec![float(1.0)])]),
            "column `windy`",
        ),
        (table([("origin", vec![text("JFK")]), at()]), "column `wind`"),
        (table([at(), ("wind", vec![float(1.0)])]), "column `origin`"),
        (
            table([("origin", vec![text("JFK")]), ("wind", vec![float(1.0)])]),
            "column `event_time`",
        ),
    ];
    for (rows, expected) in bad {
        let status = features.push(push("weather", rows)).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        let (name, message) = code_and_message(&status);
        assert!(name == "invalid" && message.contains(expected), "{message}");
    }
    let status = features
        .push(push("wether", winds(&[("JFK", 0, 1.0)])))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::NotFound);
    assert_eq!(
        statuses(&read(&mut features, &["JFK"], &[0]).await, "weather__wind"),
        [v1::FeatureStatus::NotFound]
    );
    assert!(dead_letters(&mut features).await.is_empty());
}

#[tokio::test]
async fn invalid_rows_become_dead_letters_and_valid_rows_are_accepted() {
    let (_nodes, mut features) = start_with_catalog().await;
    let future = 9_000_000_000_000_000;
    let rows = table([
        ("origin", vec![text("JFK"), text("LGA"), null(), text("EWR")]),
        (
            "event_time",
            vec![
                timestamp(NOON),
                timestamp(NOON),
                timestamp(NOON),
                timestamp(future),
            ],
        ),
        ("wind", vec![float(1.0), text("strong"), float(2.0), float(3.0)]),
    ]);
    let reply = features.push(push("weather", rows)).await.unwrap().into_inner();
    assert_eq!(reply.accepted, 1);
    let rejected: Vec<(u64, &str)> = reply
        .refused
        .iter()
        .map(|row| (row.row, row.reason.as_str()))
        .collect();
    assert_eq!(
        rejected.iter().map(|(row, _)| *row).collect::<Vec<_>>(),
        [1, 2, 3]
    );
    assert!(
        rejected[0].1.contains("column `wind` must be float64"),
        "{rejected:?}"
    );
    assert!(
        rejected[1].1.contains("join key `origin` is null"),
        "{rejected:?}"
    );
    assert!(rejected[2].1.contains("event time"), "{rejected:?}");

    let letters = dead_letters(&mut features).await;
    let reasons: BTreeSet<&str> = letters.iter().map(|letter| letter.reason.as_str()).collect();
    assert_eq!(reasons, rejected.iter().map(|(_, reason)| *reason).collect());
    let lga = letters
        .iter()
        .find(|letter| letter.reason.contains("float64"))
        .unwrap();
    let names: Vec<&str> = lga
        .row
        .as_ref()
        .unwrap()
        .columns
        .iter()
        .map(|column| column.name.as_str())
        .collect();
    assert_eq!(names, ["origin", "wind", "gust"]);
    let reply = read(&mut features, &["JFK", "LGA"], &[0]).await;
    assert_eq!(column(&reply, "weather__wind"), [float(1.0), null()]);
}

#[tokio::test]
async fn an_invalid_timestamp_or_nan_rejects_only_its_row() {
    let (_nodes, mut features) = start_with_catalog().await;
    let rows = table([
        ("origin", ["JFK", "LGA", "EWR"].map(text).to_vec()),
        (
            "event_time",
            vec![text("31/02/2013"), timestamp(NOON), timestamp(NOON)],
        ),
        ("wind", vec![float(1.0), float(f64::NAN), float(3.0)]),
    ]);
    let reply = features.push(push("weather", rows)).await.unwrap().into_inner();
    let reasons: Vec<&str> = reply.refused.iter().map(|row| row.reason.as_str()).collect();
    assert_eq!(
        reasons,
        [
            "`event_time` must be a timestamp and is string `\"31/02/2013\"`",
            "`wind` is NaN, which is no finite number; leave it out for null"
        ]
    );
    assert_eq!((reply.accepted, dead_letters(&mut features).await.len()), (1, 2));
}

#[tokio::test]
async fn an_oversized_row_is_rejected_and_the_others_are_accepted() {
    let (_nodes, mut features) = start_with_catalog().await;
    let large = "x".repeat(17 << 20);
    let rows = winds(&[("JFK", 0, 1.0), (&large, 0, 1.0), ("LGA", 0, 2.0)]);
    let pushed = features.push(push("weather", rows)).await.unwrap().into_inner();
    assert_eq!(
        (pushed.accepted, pushed.refused.len(), pushed.refused[0].row),
        (2, 1, 1)
    );
    let reason = &pushed.refused[0].reason;
    assert!(reason.contains("`origin` has 17825792 bytes"), "{reason}");
}

#[tokio::test]
async fn a_repeated_push_counts_once() {
    let (_nodes, mut features) = start_with_catalog().await;
    let rows: Vec<(String, i64, f64)> = (0..2_500)
        .map(|n| (format!("A{}", n % 7), -(n % 3), f64::from(n as i32)))
        .collect();
    let rows: Vec<(&str, i64, f64)> = rows
        .iter()
        .map(|(origin, hours, wind)| (origin.as_str(), *hours, *wind))
        .collect();
    let sequenced = v1::PushRequest {
        producer: "station".to_owned(),
        sequence: 7,
        ..push("weather", winds(&rows))
    };
    let first = features.push(sequenced.clone()).await.unwrap().into_inner();
    assert_eq!(first.accepted, 2_500);
    let before = read(&mut features, &["A0", "A1"], &[0]).await;
    let again = features.push(sequenced).await.unwrap().into_inner();
    assert_eq!(again.accepted, 2_500);
    let with_id = v1::PushRequest {
        request_id: vec![9; 16].into(),
        ..push("weather", winds(&[("JFK", 0, 1.0)]))
    };
    features.push(with_id.clone()).await.unwrap();
    features.push(with_id).await.unwrap();

    let after = read(&mut features, &["A0", "A1"], &[0]).await;
    assert_eq!(after.features, before.features);
    let jfk = read(&mut features, &["JFK"], &[0]).await;
    assert_eq!(column(&jfk, "weather__wind_count_3h"), [integer(1)]);
}

#[tokio::test]
async fn a_push_stream_returns_its_totals() {
    let (_nodes, mut features) = start_with_catalog().await;
    let batch = |wind: f64| push("weather", winds(&[("JFK", 0, wind), ("LGA", 0, wind)]));
    let bad = push(
        "weather",
        table([
            ("origin", vec![null()]),
            ("event_time", vec![timestamp(NOON)]),
            ("wind", vec![float(0.0)]),
        ]),
    );
    let batches = futures::stream::iter([batch(1.0), batch(2.0), bad, batch(3.0)]);
    let reply = features.push_stream(batches).await.unwrap().into_inner();
    assert_eq!(reply.accepted, 6);
    assert_eq!(reply.refused.iter().map(|row| row.row).collect::<Vec<_>>(), [4]);
    let after = read(&mut features, &["JFK"], &[0]).await;
    assert_eq!(column(&after, "weather__wind_count_3h"), [integer(3)]);
}

#[tokio::test]
async fn a_stream_of_small_messages_faster_than_the_node_keeps_its_connection() {
    let (_nodes, mut features) = start_with_catalog().await;
    let batch = push("weather", winds(&[("JFK", 0, 1.0)]));
    let batches = futures::stream::iter(0..2_000).then(move |_| {
        let batch = batch.clone();
        async {
            // Makes the stream deliver each message separately.
            tokio::task::yield_now().await;
            batch
        }
    });
    let reply = features.push_stream(batches).await.unwrap().into_inner();
    assert_eq!(reply.accepted, 2_000);
}

#[tokio::test]
async fn an_added_column_is_null_in_existing_rows() {
    let (_nodes, mut features) = start_with_catalog().await;
    features
        .push(push("weather", winds(&[("JFK", 0, 1.0)])))
        .await
        .unwrap();
    let mut extended = definitions::weather();
    extended.columns.push(v1::Column {
        name: "rain".to_owned(),
        data_type: v1::DataType::Float64.into(),
        nullable: true,
        ..v1::Column::default()
    });
    let request = v1::ApplyCatalogRequest {
        views: vec![extended],
        ..Default::default()
    };
    let applied = features
        .apply_catalog(request.clone())
        .await
        .unwrap()
        .into_inner()
        .applied;
    assert_eq!(applied[0].version, 2);
    let again = features
        .apply_catalog(request)
        .await
        .unwrap()
        .into_inner()
        .applied;
    assert_eq!(again[0].version, 2);
    let reply = read(&mut features, &["JFK"], &[0]).await;
    assert_eq!(column(&reply, "weather__wind"), [float(1.0)]);
    assert_eq!(statuses(&reply, "weather__rain"), [v1::FeatureStatus::Null]);
    let declared = features
        .get_catalog(v1::GetCatalogRequest {})
        .await
        .unwrap()
        .into_inner();
    let weather = declared
        .views
        .iter()
        .find(|view| view.definition.as_ref().unwrap().name == "weather")
        .unwrap();
    assert!(weather.active && weather.schema_version == 2);
}
