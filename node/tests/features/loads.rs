//! A bulk load replaces all rows of a view atomically.

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::nodes::Nodes;
use tokio::sync::watch;
use tonic::Status;

use crate::features::definitions::{NOON, catalog, float, integer, null, push, table, text, winds};
use crate::features::erasure::erase;
use crate::features::training_sets::{build, flights, training_set};
use crate::features::{Features, code_and_message, column, read, start_with_catalog};

const AIRPORTS: [&str; 3] = ["JFK", "LGA", "EWR"];

async fn begin(features: &mut Features) -> u32 {
    let view = "weather".to_owned();
    features
        .begin_load(v1::BeginLoadRequest { view })
        .await
        .unwrap()
        .into_inner()
        .load
}

async fn push_rows(features: &mut Features, load: u32, rows: &[(&str, i64, f64)]) -> Result<(), Status> {
    let request = v1::PushRequest {
        load,
        ..push("weather", winds(rows))
    };
    features.push(request).await.map(drop)
}

async fn end(features: &mut Features, load: u32) -> Result<u32, Status> {
    let request = v1::EndLoadRequest {
        view: "weather".to_owned(),
        load,
        abandon: false,
    };
    Ok(features.end_load(request).await?.into_inner().schema_version)
}

async fn current_values(features: &mut Features, feature: &str) -> Vec<v1::Value> {
    column(&read(features, &AIRPORTS, &[0]).await, feature).to_vec()
}

#[tokio::test]
async fn a_load_is_invisible_until_it_ends_and_then_replaces_all_rows() {
    let (_nodes, mut features) = start_with_catalog().await;
    push_rows(&mut features, 0, &[("JFK", -1, 2.0), ("LGA", -1, 3.0)])
        .await
        .unwrap();
    features.push(push("flights", flights())).await.unwrap();
    build(&mut features, training_set()).await.unwrap();
    let load = begin(&mut features).await;
    push_rows(&mut features, load, &[("JFK", -2, 7.0), ("EWR", -1, 8.0)])
        .await
        .unwrap();
    assert_eq!(
        current_values(&mut features, "weather__wind").await,
        [float(2.0), float(3.0), null()]
    );

    assert_eq!(end(&mut features, load).await.unwrap(), 2);
    assert_eq!(
        current_values(&mut features, "weather__wind").await,
        [float(7.0), null(), float(8.0)]
    );
    push_rows(&mut features, 0, &[("JFK", -1, 9.0)]).await.unwrap();
    assert_eq!(
        current_values(&mut features, "weather__wind_count_3h").await,
        [2, 0, 1].map(integer)
    );
    let late = push_rows(&mut features, load, &[("LGA", -1, 1.0)])
        .await
        .unwrap_err();
    assert!(code_and_message(&late).1.contains("not open"), "{late:?}");

    let verify = |version| v1::VerifyDatasetRequest {
        name: "late_flights".to_owned(),
        version,
    };
    let error = features.verify_dataset(verify(1)).await.unwrap_err();
    assert!(
        code_and_message(&error)
            .1
            .contains("replaced by those of version 2"),
        "{error:?}"
    );
    assert_eq!(
        build(&mut features, training_set()).await.unwrap().view_versions["weather"],
        2
    );
    assert!(
        features
            .verify_dataset(verify(2))
            .await
            .unwrap()
            .into_inner()
            .identical
    );
}

#[tokio::test]
async fn only_the_later_of_two_loads_can_complete() {
    let (_nodes, mut features) = start_with_catalog().await;
    let first = begin(&mut features).await;
    push_rows(&mut features, first, &[("JFK", -1, 1.0)])
        .await
        .unwrap();
    let second = begin(&mut features).await;
    push_rows(&mut features, second, &[("LGA", -1, 2.0)])
        .await
        .unwrap();
    assert_eq!(
        code_and_message(&end(&mut features, first).await.unwrap_err()).0,
        "wrong_state"
    );
    end(&mut features, second).await.unwrap();
    assert_eq!(
        current_values(&mut features, "weather__wind").await,
        [null(), float(2.0), null()]
    );
}

#[tokio::test]
async fn an_erasure_covers_the_rows_of_an_open_load() {
    let (_nodes, mut features) = start_with_catalog().await;
    let load = begin(&mut features).await;
    push_rows(&mut features, load, &[("JFK", -1, 1.0), ("LGA", -1, 2.0)])
        .await
        .unwrap();
    features.erase_entities(erase(text("JFK"))).await.unwrap();
    end(&mut features, load).await.unwrap();
    assert_eq!(
        current_values(&mut features, "weather__wind").await,
        [null(), float(2.0), null()]
    );
}

#[tokio::test]
async fn a_load_rejects_pushes_with_a_producer() {
    let (_nodes, mut features) = start_with_catalog().await;
    let request = v1::PushRequest {
        load: begin(&mut features).await,
        producer: "nightly".to_owned(),
        sequence: 1,
        ..push("weather", winds(&[("JFK", -1, 1.0)]))
    };
    assert_eq!(
        code_and_message(&features.push(request).await.unwrap_err()).0,
        "invalid"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_read_mixes_rows_from_two_loads() {
    const LOADS: u32 = 5;
    let nodes = Nodes::start(3, 4).await;
    let connect = async |node| {
        FeaturesClient::connect(nodes.node(node).endpoint())
            .await
            .unwrap()
    };
    let mut features = connect(0).await;
    features.apply_catalog(catalog()).await.unwrap();
    let airports: Vec<String> = (0..200).map(|number| format!("A{number}")).collect();
    let request = v1::GetOnlineFeaturesRequest {
        service: "delays".to_owned(),
        entities: Some(table([
            ("origin", airports.iter().map(|airport| text(airport)).collect()),
            ("hour", vec![integer(12); airports.len()]),
        ])),
        as_of_micros: vec![NOON],
        ..Default::default()
    };
    let (reads, mut read_count) = watch::channel(0);
    let reader = async |node| {
        let mut features = connect(node).await;
        loop {
            let reply = features
                .get_online_features(request.clone())
                .await
                .unwrap()
                .into_inner();
            let winds = column(&reply, "weather__wind");
            assert!(winds.iter().all(|wind| *wind == winds[0]), "{winds:?}");
            reads.send_modify(|reads| *reads += 1);
            if winds[0] == float(LOADS.into()) {
                return;
            }
        }
    };
    let writer = async {
        read_count.wait_for(|reads| *reads > 3).await.unwrap();
        for number in 1..=LOADS {
            let load = begin(&mut features).await;
            let rows: Vec<_> = airports
                .iter()
                .map(|airport| (airport.as_str(), -1, number.into()))
                .collect();
            push_rows(&mut features, load, &rows).await.unwrap();
            end(&mut features, load).await.unwrap();
        }
    };
    tokio::join!(writer, reader(0), reader(1), reader(2));
}
