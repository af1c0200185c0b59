//! An erased entity appears in no response, training set or file on the node.

use covey_proto::v1;
use covey_testkit::disk::any_file_contains;
use tonic::Code;

use crate::features::definitions::{
    HOUR, NOON, flag, float, integer, null, push, table, text, timestamp, winds,
};
use crate::features::training_sets::{build, flights, training_set};
use crate::features::{code_and_message, column, dead_letters, read, start_with_catalog};

pub(crate) fn erase(origin: v1::Value) -> v1::EraseEntitiesRequest {
    v1::EraseEntitiesRequest {
        entities: Some(table([("origin", vec![origin])])),
        defer_purge: false,
    }
}

#[tokio::test]
async fn an_erased_entity_is_removed_from_features_dead_letters_and_training_sets() {
    let (_nodes, mut features) = start_with_catalog().await;
    let rows = winds(&[("JFK", -2, 2.0), ("JFK", -1, 4.0), ("LGA", -1, 3.0)]);
    features.push(push("weather", rows)).await.unwrap();
    let invalid = table([
        ("origin", vec![text("JFK"), text("LGA")]),
        ("event_time", vec![timestamp(NOON); 2]),
        ("wind", vec![text("strong"), text("weak")]),
    ]);
    features.push(push("weather", invalid)).await.unwrap();
    features.push(push("flights", flights())).await.unwrap();
    let with_both = build(&mut features, training_set()).await.unwrap();
    let mut lga_spec = training_set();
    lga_spec.name = "lga".to_owned();
    let Some(v1::spine::Kind::View(spine)) = lga_spec.spine.as_mut().and_then(|spine| spine.kind.as_mut())
    else {
        panic!("expected a view spine");
    };
    // Only the second flight, from LGA.
    spine.from_micros = NOON + HOUR / 4;
    spine.until_micros = NOON + HOUR;
    let unaffected = build(&mut features, lga_spec).await.unwrap();
    assert_eq!((with_both.rows, unaffected.rows), (3, 1));

    let reply = features
        .erase_entities(erase(text("JFK")))
        .await
        .unwrap()
        .into_inner();
    let erased: Vec<(&str, &str, u64)> = reply
        .erased
        .iter()
        .map(|object| (object.kind.as_str(), object.name.as_str(), object.count))
        .collect();
    let expected = [
        ("dead letters", "weather", 1),
        ("rows", "weather", 2),
        ("training set", "late_flights version 1", 3),
    ];
    assert_eq!(erased, expected, "{reply:?}");
    assert!(reply.left[0].contains("view `flights`"), "{:?}", reply.left);
    assert!(
        reply.nodes.len() == 1 && reply.nodes[0].obstacle.is_empty(),
        "{:?}",
        reply.nodes
    );

    let found = read(&mut features, &["JFK", "LGA"], &[0]).await;
    assert_eq!(column(&found, "weather__wind"), [null(), float(3.0)]);
    assert_eq!(column(&found, "weather__wind_count_3h"), [integer(0), integer(1)]);
    assert_eq!(dead_letters(&mut features).await.len(), 1);
    let verify = |name: &str| v1::VerifyDatasetRequest {
        name: name.to_owned(),
        version: 1,
    };
    let status = features.verify_dataset(verify("late_flights")).await.unwrap_err();
    let (name, message) = code_and_message(&status);
    assert!(
        name == "wrong_state" && message.contains("is erased"),
        "{message}"
    );
    assert!(
        features
            .verify_dataset(verify("lga"))
            .await
            .unwrap()
            .into_inner()
            .identical
    );
}

#[tokio::test]
async fn no_file_of_the_node_holds_an_erased_value() {
    // Compression leaves the first occurrence of a string intact.
    let secret = "Zk3vQx9TqLw8RbY1";
    let other = "mP7dHs2JcUf5GnE4";
    let (nodes, mut features) = start_with_catalog().await;
    let directory = nodes.node(0).dir();
    let flight = |number: &str, origin: &str| {
        table([
            ("flight_id", vec![text(number)]),
            ("event_time", vec![timestamp(NOON)]),
            ("departure", vec![timestamp(NOON)]),
            ("origin", vec![text(origin)]),
            ("hour", vec![integer(12)]),
            ("late", vec![flag(true)]),
        ])
    };
    features.push(push("flights", flight("a", secret))).await.unwrap();
    features.push(push("flights", flight("b", other))).await.unwrap();
    assert!(any_file_contains(directory, secret));

    let request = v1::EraseEntitiesRequest {
        entities: Some(table([("flight_id", vec![text("a")])])),
        defer_purge: false,
    };
    let reply = features.erase_entities(request).await.unwrap().into_inner();
    assert!(reply.nodes[0].obstacle.is_empty(), "{:?}", reply.nodes);
    // RocksDB deletes replaced files in the background.
    covey_testkit::nodes::until("files without the value", || async {
        (!any_file_contains(directory, secret)).then_some(())
    })
    .await;
    assert!(
        any_file_contains(directory, other),
        "the search finds a value that was not erased"
    );
}

#[tokio::test]
async fn an_erasure_without_valid_join_keys_is_rejected() {
    let (_nodes, mut features) = start_with_catalog().await;
    let status = features.erase_entities(erase(integer(3))).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(
        code_and_message(&status).1,
        "entities.origin is invalid: 3 in row 1 is not of type string"
    );
    let unknown = v1::EraseEntitiesRequest {
        entities: Some(table([("airline", vec![text("UA")])])),
        defer_purge: false,
    };
    let status = features.erase_entities(unknown).await.unwrap_err();
    assert!(
        code_and_message(&status)
            .1
            .contains("no entity has the join keys `airline`; in project `default`, "),
        "{status}"
    );
    let empty = features
        .erase_entities(v1::EraseEntitiesRequest::default())
        .await
        .unwrap_err();
    assert_eq!(
        code_and_message(&empty).1,
        "entities is invalid: it names no entity"
    );
}
