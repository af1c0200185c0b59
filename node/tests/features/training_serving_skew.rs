//! Served features equal training features, even if rows arrive late, are corrected, repeated or deleted.

use std::sync::atomic::{AtomicUsize, Ordering};

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use arrow_cast::cast;
use arrow_schema::DataType;
use covey_proto::v1;
use covey_proto::v1::spine::{Kind, ViewSpine};
use covey_proto::v1::value::Kind as ValueKind;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::registry::download;

use covey_proto::v1::registry_client::RegistryClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::features::Features;
use crate::features::definitions::{
    HOUR, NOON, aggregate, catalog, flag, float, integer, null, push, table, text, timestamp, winds,
};
use crate::features::training_sets::{build, read_request, training_set};

const MINUTE: i64 = HOUR / 60;
const FEATURES: [&str; 8] = [
    "weather__wind",
    "weather__wind_mean_3h",
    "weather__wind_count_3h",
    "weather__wind_stddev_3h",
    "weather__wind_p90_3h",
    "weather__wind_distinct_count_3h",
    "weather__strong",
    "weather__recent",
];

/// The catalog with windows of every kind.
fn catalog_with_all_windows() -> v1::ApplyCatalogRequest {
    use v1::AggregateFunction::{Count, DistinctCount, Quantile, Stddev, Sum};
    let mut declared = catalog();
    declared.views[0].aggregates.extend([
        aggregate(Stddev),
        v1::Aggregate {
            quantile: 0.9,
            ..aggregate(Quantile)
        },
        aggregate(DistinctCount),
        v1::Aggregate {
            condition: "wind > 2.5".to_owned(),
            name: "strong".to_owned(),
            ..aggregate(Count)
        },
        v1::Aggregate {
            window_micros: 13 * HOUR,
            step_micros: MINUTE,
            name: "recent".to_owned(),
            ..aggregate(Sum)
        },
    ]);
    declared
}

/// A cluster whose clients try each node in turn until one responds.
struct Fleet {
    nodes: Nodes,
    count: usize,
    next_node: AtomicUsize,
}

impl Fleet {
    async fn start(count: usize) -> Self {
        Self {
            nodes: Nodes::start(count, 4).await,
            count,
            next_node: AtomicUsize::new(0),
        }
    }

    /// A channel to the next node in turn.
    fn channel(&self) -> Channel {
        let turn = self.next_node.fetch_add(1, Ordering::Relaxed);
        self.nodes.node(turn % self.count).channel()
    }

    /// Retries a request until it succeeds, even if an earlier attempt took effect without a response.
    async fn retry<T, A: Future<Output = Result<Response<T>, Status>>>(
        &self,
        call: impl Fn(Features) -> A,
    ) -> T {
        until("a response", || async {
            let result = call(Features::new(self.channel())).await;
            result.ok().map(Response::into_inner)
        })
        .await
    }

    async fn push(&self, view: &str, rows: v1::Table) -> v1::PushReply {
        self.retry(|mut features| {
            let request = push(view, rows.clone());
            async move { features.push(request).await }
        })
        .await
    }

    /// The features of an airport as the online store returns them.
    async fn serve(&self, origin: &str, at: i64) -> Vec<Option<f64>> {
        let request = v1::GetOnlineFeaturesRequest {
            consistency: Some(crate::features::linearizable()),
            ..read_request(origin, at)
        };
        let reply = self
            .retry(|mut features| {
                let request = request.clone();
                async move { features.get_online_features(request).await }
            })
            .await;
        let number = |name: &&str| match crate::features::column(&reply, name)[0].kind {
            Some(ValueKind::Float64Value(number)) => Some(number),
            Some(ValueKind::Int64Value(number)) => Some(number as f64),
            None => None,
            ref other => panic!("{name} was served as {other:?}"),
        };
        FEATURES.iter().map(number).collect()
    }

    /// Stores a served request as a training example.
    async fn store_example(&self, number: usize, origin: &str, at: i64) {
        let outcome = table([
            ("flight_id", vec![text(&format!("{number:04}"))]),
            ("event_time", vec![timestamp(at)]),
            ("departure", vec![timestamp(at)]),
            ("origin", vec![text(origin)]),
            ("hour", vec![integer(12)]),
            ("late", vec![flag(number.is_multiple_of(2))]),
        ]);
        let reply = self.push("flights", outcome).await;
        assert_eq!(reply.accepted, 1, "{reply:?}");
    }
}

/// The features in a training set of all stored examples, ordered by request number.
async fn training_features(fleet: &Fleet) -> Vec<Vec<Option<f64>>> {
    let spine = ViewSpine {
        view: "flights".to_owned(),
        timestamp: "departure".to_owned(),
        from_micros: 0,
        until_micros: NOON + 1_000 * HOUR,
        keep_ties: false,
        at_arrival: false,
        filter: String::new(),
    };
    let spec = v1::DatasetSpec {
        spine: Some(v1::Spine {
            kind: Some(Kind::View(spine)),
        }),
        ..training_set()
    };
    let manifest = build(&mut Features::new(fleet.channel()), spec).await.unwrap();
    let file = download(RegistryClient::new(fleet.channel()), manifest.artifact.unwrap()).await;
    let reader =
        parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder::try_new(bytes::Bytes::from(file));
    let mut rows = Vec::new();
    for batch in reader.unwrap().build().unwrap().map(Result::unwrap) {
        let columns = FEATURES.map(|name| {
            let column = cast(batch.column_by_name(name).unwrap(), &DataType::Float64).unwrap();
            column.as_primitive::<Float64Type>().clone()
        });
        let ids = batch
            .column_by_name("flight_id")
            .unwrap()
            .as_string::<i32>()
            .clone();
        for row in 0..batch.num_rows() {
            let values = columns
                .iter()
                .map(|column| column.is_valid(row).then(|| column.value(row)));
            rows.push((ids.value(row).to_owned(), values.collect()));
        }
    }
    rows.sort_by(|(one, _), (other, _)| one.cmp(other));
    rows.into_iter().map(|(_, values)| values).collect()
}

#[tokio::test]
async fn an_event_does_not_count_itself_when_it_is_trained_on() {
    let fleet = Fleet::start(1).await;
    Features::new(fleet.channel())
        .apply_catalog(catalog_with_all_windows())
        .await
        .unwrap();
    let mut served = Vec::new();
    for number in 0..4 {
        let hours = i64::try_from(number).unwrap();
        // First requests the features, and then adds the event as a row with the same time.
        served.push(fleet.serve("JFK", NOON + hours * HOUR).await);
        let rows = winds(&[("JFK", hours, 1.0 + number as f64)]);
        fleet.push("weather", rows).await;
        fleet.store_example(number, "JFK", NOON + hours * HOUR).await;
    }
    let counts: Vec<Option<f64>> = served.iter().map(|values| values[2]).collect();
    assert_eq!(counts, [0.0, 1.0, 2.0, 3.0].map(Some));
    assert_eq!(training_features(&fleet).await, served);
}

/// Reproducible pseudo-random numbers.
struct Lcg(u64);

impl Lcg {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// A row with a wind reading, created at `now`: new, late, corrected, moved in time, or deleted.
fn random_reading(rng: &mut Lcg, now: i64, readings: &mut Vec<(i64, String)>) -> v1::Table {
    let known = readings.len() as u64;
    let (reading, event_time, origin, deleted) = match rng.below(6) {
        action @ 0..=2 if known > 0 => {
            let reading = rng.below(known);
            let (at, origin) = &mut readings[usize::try_from(reading).unwrap()];
            if action == 1 {
                *at -= 20 * MINUTE;
            }
            (reading, *at, origin.clone(), action == 2)
        }
        action => {
            let late = if action == 5 { i64::try_from(rng.below(300)).unwrap() * MINUTE } else { 0 };
            let origin = ["JFK", "LGA"][usize::try_from(rng.below(2)).unwrap()];
            readings.push((now - late, origin.to_owned()));
            (known, now - late, origin.to_owned(), false)
        }
    };
    table([
        ("origin", vec![text(&origin)]),
        ("event_time", vec![timestamp(event_time)]),
        ("created_time", vec![timestamp(now)]),
        ("reading", vec![integer(i64::try_from(reading).unwrap())]),
        (
            "wind",
            vec![if deleted { null() } else { float(rng.below(50) as f64 / 10.0) }],
        ),
        ("deleted", vec![flag(deleted)]),
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn training_matches_serving_with_late_corrected_repeated_and_deleted_rows_while_leaders_die() {
    let mut fleet = Fleet::start(3).await;
    let mut declared = catalog_with_all_windows();
    let readings = &mut declared.views[0];
    readings.columns.push(v1::Column {
        name: "reading".to_owned(),
        data_type: v1::DataType::Int64.into(),
        nullable: false,
        ..v1::Column::default()
    });
    readings.event_key = vec!["reading".to_owned()];
    Features::new(fleet.channel())
        .apply_catalog(declared)
        .await
        .unwrap();

    let mut rng = Lcg(17);
    let mut known = Vec::new();
    let mut sent = Vec::<v1::Table>::new();
    let mut served = Vec::new();
    for step in 0..400 {
        match (step % 100, usize::try_from(step / 100).unwrap() % 3) {
            (50, node) => fleet.nodes.node_mut(node).kill(),
            (70, node) => fleet.nodes.node_mut(node).start(None),
            _ => {}
        }
        let now = NOON + step * 7 * MINUTE;
        if rng.below(3) == 0 {
            let origin = ["JFK", "LGA"][usize::try_from(rng.below(2)).unwrap()];
            served.push(fleet.serve(origin, now).await);
            fleet.store_example(served.len() - 1, origin, now).await;
        } else if rng.below(4) == 0 && !sent.is_empty() {
            // Repeats an earlier push, like a client that got no response or that sends all its data again.
            let again = usize::try_from(rng.below(sent.len() as u64)).unwrap();
            let reply = fleet.push("weather", sent[again].clone()).await;
            assert_eq!((reply.accepted, reply.present), (0, 1), "step {step}: {reply:?}");
        } else {
            let rows = random_reading(&mut rng, now, &mut known);
            let reply = fleet.push("weather", rows.clone()).await;
            assert!(reply.refused.is_empty(), "step {step}: {reply:?}");
            sent.push(rows);
        }
    }
    fleet.nodes.settled(3).await;
    let trained = training_features(&fleet).await;
    assert!(served.len() > 100, "{} requests", served.len());
    for (number, (served, trained)) in served.iter().zip(&trained).enumerate() {
        let bits = |values: &[Option<f64>]| {
            values
                .iter()
                .map(|value| value.map(f64::to_bits))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            bits(served),
            bits(trained),
            "request {number}: {served:?} was served, {trained:?} trained"
        );
    }
    assert_eq!(served.len(), trained.len());
}
