//! A view with limited retention: reads that would need deleted rows are rejected.

use std::time::{SystemTime, UNIX_EPOCH};

use covey_proto::v1;
use covey_proto::v1::spine::Kind;
use covey_testkit::nodes::Nodes;

use crate::features::definitions::{HOUR, NOON, catalog, push, table, text, weather, winds};
use crate::features::training_sets::{build, flights, training_set};

/// The retention, counted from now, that reaches back to this many hours before noon.
fn retention_back_to(hours: i64) -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(now.as_micros()).unwrap() - NOON + hours * HOUR
}

fn spine_start(manifest: &v1::DatasetManifest) -> i64 {
    match manifest.spec.clone().unwrap().spine.unwrap().kind {
        Some(Kind::View(spine)) => spine.from_micros,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn reads_beyond_retention_are_rejected_instead_of_reported_as_missing() {
    let nodes = Nodes::start(1, 2).await;
    let mut features = nodes.features(0);
    let mut declared = catalog();
    declared.views[0] = v1::FeatureView {
        retention_micros: retention_back_to(12),
        ..weather()
    };
    features.apply_catalog(declared).await.unwrap();

    let rows = winds(&[("JFK", -2, 2.0), ("JFK", -20, 9.0)]);
    let reply = features.push(push("weather", rows)).await.unwrap().into_inner();
    assert_eq!((reply.accepted, reply.refused.len()), (1, 1), "{reply:?}");
    assert!(reply.refused[0].reason.contains("keeps its rows"), "{reply:?}");

    // A read needs rows up to six hours old, which is the TTL.
    let mut read = async |hours: i64| {
        let request = v1::GetOnlineFeaturesRequest {
            service: "delays".to_owned(),
            entities: Some(table([
                ("origin", vec![text("JFK")]),
                ("hour", vec![crate::features::definitions::integer(1)]),
            ])),
            as_of_micros: vec![NOON + hours * HOUR],
            consistency: None,
            packed: false,
            extended_statuses: true,
            max_input_lag_micros: None,
        };
        features.get_online_features(request).await
    };
    assert!(read(0).await.is_ok());
    let error = read(-7).await.unwrap_err();
    assert!(
        error.message().contains("`weather` has limited retention"),
        "{error:?}"
    );

    features.push(push("flights", flights())).await.unwrap();
    let from = |from_micros| {
        let mut spec = training_set();
        if let Some(Kind::View(spine)) = spec.spine.as_mut().and_then(|spine| spine.kind.as_mut()) {
            spine.from_micros = from_micros;
        }
        spec
    };
    let error = build(&mut features, from(NOON - 8 * HOUR)).await.unwrap_err();
    assert!(error.message().contains("`weather`"), "{error:?}");
    let built = build(&mut features, from(0)).await.unwrap();
    assert_eq!(built.rows, 3);
    assert!(
        (NOON - 6 * HOUR..NOON).contains(&spine_start(&built)),
        "{built:?}"
    );

    // The same training set cannot be built again after the view's retention was shortened.
    let mut shorter = catalog();
    shorter.views[0] = v1::FeatureView {
        retention_micros: retention_back_to(-12),
        ..weather()
    };
    features.apply_catalog(shorter).await.unwrap();
    let verify = v1::VerifyDatasetRequest {
        name: "late_flights".to_owned(),
        version: 1,
    };
    let error = features.verify_dataset(verify).await.unwrap_err();
    assert!(error.message().contains("can be read as of"), "{error:?}");
}
