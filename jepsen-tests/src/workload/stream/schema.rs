//! The stream of payments and its derived views: their definitions, and the conversion of their rows.

use std::collections::BTreeMap;

use covey_proto::v1;
use covey_proto::v1::value::Kind;

use crate::client::{EVENT_TIME, column, integer, integer_of, text, timestamp};
use crate::history::StreamRow;

/// The name of the stream, and of its service.
pub(super) const STREAM: &str = "payments";
/// The entity of the stream, and its join key.
pub(super) const ID: &str = "payment";
/// The entities of the derived views. Each is also the name of a join key, and of a column of the stream.
pub(super) const ENTITIES: [&str; 3] = ["card", "shop", LATE_ENTITY];
/// The entity of the view that is added during the run.
pub(super) const LATE_ENTITY: &str = "device";
pub(super) const HOUR_MICROS: i64 = 3_600_000_000;
/// The window of a derived view.
pub(super) const WINDOW_MICROS: i64 = 3 * HOUR_MICROS;
/// The window of the stream. It covers all event times, so its sum is the amount of the event.
const STREAM_WINDOW_MICROS: i64 = 7 * 24 * HOUR_MICROS;
const AMOUNT: &str = "amount";
/// The only feature of every service: the sum of the amounts in the window.
const TOTAL: &str = "total";

/// A version of an event.
pub(super) struct Version {
    pub(super) id: i64,
    /// Counted from 1 over all events.
    pub(super) number: i64,
    /// `None` for a deletion.
    pub(super) row: Option<StreamRow>,
}

/// The created time of a version: after all event times, and before [`EVENT_TIME`].
pub(super) fn created_time(number: i64) -> i64 {
    EVENT_TIME - HOUR_MICROS / 2 + number
}

/// The name of an entity's derived view, and of its service.
pub(super) fn view_name(entity: &str) -> String {
    format!("{STREAM}_by_{entity}")
}

/// Declares all entities, the stream, and the views that exist from the start.
pub(super) fn initial_catalog() -> v1::ApplyCatalogRequest {
    let keys = ENTITIES.map(|name| nullable(name, v1::DataType::String));
    let stream = view(STREAM, ID, keys.to_vec(), STREAM_WINDOW_MICROS);
    let derived = ENTITIES
        .into_iter()
        .filter(|name| *name != LATE_ENTITY)
        .map(derived_view);
    let entities = ENTITIES.map(|name| entity(name, v1::DataType::String));
    v1::ApplyCatalogRequest {
        entities: entities
            .into_iter()
            .chain([entity(ID, v1::DataType::Int64)])
            .collect(),
        ..with_services([stream].into_iter().chain(derived).collect())
    }
}

/// Declares the view that is added during the run.
pub(super) fn late_catalog() -> v1::ApplyCatalogRequest {
    with_services(vec![derived_view(LATE_ENTITY)])
}

/// A push of these versions, without an idempotency key. A deletion has only its ID and times.
pub(super) fn push_request(versions: &[Version]) -> v1::PushRequest {
    let field = |name: &str, value: &dyn Fn(&Version) -> Option<v1::Value>| {
        column(
            name,
            versions.iter().map(|it| value(it).unwrap_or_default()).collect(),
        )
    };
    let mut columns = vec![
        field(ID, &|it| Some(integer(it.id))),
        field("event_time", &|it| {
            let event_time = it.row.as_ref().map(|row| row.event_time_us);
            Some(timestamp(event_time.unwrap_or(EVENT_TIME - HOUR_MICROS)))
        }),
        field("created_time", &|it| Some(timestamp(created_time(it.number)))),
        field("deleted", &|it| {
            let kind = Some(Kind::BoolValue(it.row.is_none()));
            Some(v1::Value { kind })
        }),
        field(AMOUNT, &|it| Some(integer(it.row.as_ref()?.amount))),
    ];
    for name in ENTITIES {
        columns.push(field(name, &|it| Some(text(it.row.as_ref()?.keys.get(name)?))));
    }
    v1::PushRequest {
        view: STREAM.to_owned(),
        rows: Some(v1::Table {
            columns,
            ..v1::Table::default()
        }),
        explicit_created_times: true,
        ..v1::PushRequest::default()
    }
}

/// The rows in a page of the stream or of a view. A missing number becomes 0, which no version has.
pub(super) fn rows_of(page: &v1::Table) -> Vec<StreamRow> {
    let row = |index: usize| {
        let value = |name: &str| {
            let found = page.columns.iter().find(|column| column.name == name);
            found.and_then(|column| column.values.get(index))
        };
        let mut keys = BTreeMap::new();
        for name in ENTITIES {
            if let Some(Kind::StringValue(key)) = value(name).and_then(|it| it.kind.as_ref()) {
                keys.insert(name.to_owned(), key.clone());
            }
        }
        StreamRow {
            id: value(ID).and_then(integer_of).unwrap_or(0),
            amount: value(AMOUNT).and_then(integer_of).unwrap_or(0),
            event_time_us: match value("event_time").and_then(|it| it.kind.as_ref()) {
                Some(Kind::TimestampMicros(micros)) => *micros,
                _ => 0,
            },
            keys,
        }
    };
    let count = page.columns.first().map_or(0, |column| column.values.len());
    (0..count).map(row).collect()
}

fn entity(name: &str, data_type: v1::DataType) -> v1::Entity {
    let join_key = v1::JoinKey {
        name: name.to_owned(),
        data_type: data_type.into(),
    };
    v1::Entity {
        name: name.to_owned(),
        join_keys: vec![join_key],
        ..v1::Entity::default()
    }
}

fn nullable(name: &str, data_type: v1::DataType) -> v1::Column {
    v1::Column {
        name: name.to_owned(),
        data_type: data_type.into(),
        nullable: true,
        ..v1::Column::default()
    }
}

fn derived_view(entity: &str) -> v1::FeatureView {
    let id = v1::Column {
        nullable: false,
        ..nullable(ID, v1::DataType::Int64)
    };
    view(&view_name(entity), entity, vec![id], WINDOW_MICROS)
}

/// A view of the stream with these columns, the amount and its sum.
fn view(name: &str, entity: &str, mut columns: Vec<v1::Column>, window_micros: i64) -> v1::FeatureView {
    columns.push(nullable(AMOUNT, v1::DataType::Int64));
    let total = v1::Aggregate {
        name: TOTAL.to_owned(),
        column: AMOUNT.to_owned(),
        function: v1::AggregateFunction::Sum.into(),
        window_micros,
        ..v1::Aggregate::default()
    };
    v1::FeatureView {
        name: name.to_owned(),
        entity: entity.to_owned(),
        columns,
        aggregates: vec![total],
        event_key: vec![ID.to_owned()],
        stream: STREAM.to_owned(),
        ..v1::FeatureView::default()
    }
}

/// Declares views, each with a service of the same name.
fn with_services(views: Vec<v1::FeatureView>) -> v1::ApplyCatalogRequest {
    let service = |view: &v1::FeatureView| v1::FeatureService {
        name: view.name.clone(),
        views: vec![v1::ViewSelection {
            view: view.name.clone(),
            features: vec![TOTAL.to_owned()],
            ..v1::ViewSelection::default()
        }],
        ..v1::FeatureService::default()
    };
    v1::ApplyCatalogRequest {
        services: views.iter().map(service).collect(),
        views,
        atomic: true,
        ..v1::ApplyCatalogRequest::default()
    }
}
