//! The entity, the views and the services that all workloads share.

use std::time::Duration;

use anyhow::Result;
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;

use crate::fleet::{DAY, DAYS_MAX, Fleet};
use crate::waiting::retry_request;

/// Time limit for the catalog to become active on all nodes.
pub(super) const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The window of the view `counted`.
const WINDOW_MICROS: i64 = 3 * 3_600_000_000;

/// The name of the view with single values, and of its service.
pub(crate) const CELLS: &str = "cell";
/// The feature of the service `cell`.
pub(super) const CELL_VALUE: &str = "cell__value";
/// The name of the view with bank accounts, and of its service.
pub(super) const ACCOUNTS: &str = "account";
/// The feature of the service `account` with the balance.
pub(super) const ACCOUNT_BALANCE: &str = "account__balance";
/// The feature of the service `account` with the number of the transfer.
pub(super) const ACCOUNT_STEP: &str = "account__step";
/// The name of the view whose rows are counted in windows, and of its service.
pub(crate) const COUNTED: &str = "counted";
/// The feature of the service `counted` with the number of rows.
pub(super) const COUNTED_COUNT: &str = "counted__size_count_3h";
/// The feature of the service `counted` with the sum of the sizes.
pub(super) const COUNTED_SUM: &str = "counted__size_sum_3h";

/// The name of the view whose rows show a node's time, of its service, and of its only item.
pub(super) const LADDER: &str = "ladder";
/// The feature of the service `ladder`: the last row up to the time of the read. The plain column would return the newest row,
/// regardless of the time.
pub(super) const LADDER_RUNG: &str = "ladder__rung_last_5m";
/// The window of this feature.
const LADDER_WINDOW_MICROS: i64 = 300_000_000;
/// How far in the future rows of this view may be: one day more than a run can advance.
const LADDER_TOLERANCE_MICROS: i64 = (DAYS_MAX + 1) * DAY * 1_000_000;

/// Declares the catalog and waits until every node accepts rows of each view.
pub(crate) async fn declare(fleet: &Fleet) -> Result<()> {
    let request = catalog();
    retry_request("the catalog is declared", SETUP_TIMEOUT, async || {
        let mut features = FeaturesClient::new(fleet.channel(1)?);
        Ok(features.apply_catalog(request.clone()).await?)
    })
    .await?;
    for number in 1..=fleet.size() {
        for view in [CELLS, ACCOUNTS, COUNTED, LADDER] {
            let condition = format!("view `{view}` is usable on node {number}");
            retry_request(&condition, SETUP_TIMEOUT, async || {
                let mut features = FeaturesClient::new(fleet.channel(number)?);
                let empty = v1::PushRequest {
                    view: view.to_owned(),
                    rows: Some(no_rows(view)),
                    ..v1::PushRequest::default()
                };
                Ok(features.push(empty).await?)
            })
            .await?;
        }
    }
    Ok(())
}

/// A table without rows. A node accepts it only if the view is active there.
fn no_rows(view: &str) -> v1::Table {
    let values: &[&str] = match view {
        CELLS => &["value"],
        ACCOUNTS => &["balance", "step"],
        LADDER => &["rung"],
        _ => &["size"],
    };
    let names = ["item", "event_time"].iter().chain(values);
    let columns = names.map(|name| crate::client::column(name, Vec::new()));
    v1::Table {
        columns: columns.collect(),
        ..v1::Table::default()
    }
}

/// The entity of all rows.
pub(super) fn item() -> v1::Entity {
    let join_key = v1::JoinKey {
        name: "item".to_owned(),
        data_type: v1::DataType::String.into(),
    };
    v1::Entity {
        name: "item".to_owned(),
        join_keys: vec![join_key],
        ..v1::Entity::default()
    }
}

fn catalog() -> v1::ApplyCatalogRequest {
    let aggregate = |function: v1::AggregateFunction| v1::Aggregate {
        column: "size".to_owned(),
        function: function.into(),
        window_micros: WINDOW_MICROS,
        ..v1::Aggregate::default()
    };
    let count_and_sum = vec![
        aggregate(v1::AggregateFunction::Count),
        aggregate(v1::AggregateFunction::Sum),
    ];
    let last_rung = v1::Aggregate {
        column: "rung".to_owned(),
        function: v1::AggregateFunction::Last.into(),
        window_micros: LADDER_WINDOW_MICROS,
        ..v1::Aggregate::default()
    };
    v1::ApplyCatalogRequest {
        entities: vec![item()],
        views: vec![
            view(CELLS, &["value"], Vec::new()),
            view(ACCOUNTS, &["balance", "step"], Vec::new()),
            view(COUNTED, &["size"], count_and_sum),
            v1::FeatureView {
                future_tolerance_micros: LADDER_TOLERANCE_MICROS,
                ..view(LADDER, &["rung"], vec![last_rung])
            },
        ],
        services: [CELLS, ACCOUNTS, COUNTED, LADDER].map(service).to_vec(),
        atomic: false,
        expected_version: None,
    }
}

fn view(name: &str, columns: &[&str], aggregates: Vec<v1::Aggregate>) -> v1::FeatureView {
    let column = |name: &&str| v1::Column {
        name: (*name).to_owned(),
        data_type: v1::DataType::Int64.into(),
        ..v1::Column::default()
    };
    v1::FeatureView {
        name: name.to_owned(),
        entity: "item".to_owned(),
        columns: columns.iter().map(column).collect(),
        aggregates,
        ..v1::FeatureView::default()
    }
}

/// A service with the same name as its view, with all of the view's features.
fn service(name: &str) -> v1::FeatureService {
    let selection = v1::ViewSelection {
        view: name.to_owned(),
        ..v1::ViewSelection::default()
    };
    v1::FeatureService {
        name: name.to_owned(),
        views: vec![selection],
        ..v1::FeatureService::default()
    }
}
