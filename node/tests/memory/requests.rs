//! The requests of these tests: definitions, rows, reads and files that are small to create but large to process.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::types::Int32Type;
use arrow_array::{
    ArrayRef, DictionaryArray, Int32Array, RecordBatch, StringArray, TimestampMicrosecondArray,
};
use covey_proto::v1;
use covey_proto::v1::spine::{FileSpine, Kind, ViewSpine};
use covey_proto::v1::value::Kind as ValueKind;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

/// The names of the views and of their services: with 20 numbers, with 1,000 numbers, and with a long string.
pub(crate) const NARROW: &str = "narrow";
pub(crate) const WIDE: &str = "wide";
pub(crate) const LONG: &str = "long";

/// 2013-06-01T12:00:00Z.
const NOON: i64 = 1_370_088_000_000_000;
const HOUR: i64 = 3_600_000_000;

/// The join key of every view.
const KEY: &str = "item";
/// Length of a long string in bytes.
const TEXT_BYTES: usize = 32 << 10;

pub(crate) fn catalog() -> v1::ApplyCatalogRequest {
    let numbers = |count: usize| {
        columns(
            (0..count).map(|number| format!("f{number}")),
            v1::DataType::Float64,
        )
    };
    let views = [
        (NARROW, numbers(20)),
        (WIDE, numbers(1_000)),
        (LONG, columns(["text".to_owned()], v1::DataType::String)),
    ];
    let join_key = v1::JoinKey {
        name: KEY.to_owned(),
        data_type: v1::DataType::String.into(),
    };
    v1::ApplyCatalogRequest {
        entities: vec![v1::Entity {
            name: KEY.to_owned(),
            join_keys: vec![join_key],
            namespace: "default".to_owned(),
            ..v1::Entity::default()
        }],
        services: views.iter().map(|(name, _)| service(name)).collect(),
        views: views
            .into_iter()
            .map(|(name, columns)| view(name, columns))
            .collect(),
        atomic: false,
        expected_version: None,
    }
}

fn columns(names: impl IntoIterator<Item = String>, data_type: v1::DataType) -> Vec<v1::Column> {
    let column = |name| v1::Column {
        name,
        data_type: data_type.into(),
        nullable: true,
        ..v1::Column::default()
    };
    names.into_iter().map(column).collect()
}

fn view(name: &str, columns: Vec<v1::Column>) -> v1::FeatureView {
    v1::FeatureView {
        name: name.to_owned(),
        entity: KEY.to_owned(),
        columns,
        ..v1::FeatureView::default()
    }
}

fn service(name: &str) -> v1::FeatureService {
    v1::FeatureService {
        name: name.to_owned(),
        views: vec![v1::ViewSelection {
            view: name.to_owned(),
            ..v1::ViewSelection::default()
        }],
        ..v1::FeatureService::default()
    }
}

fn value(kind: ValueKind) -> v1::Value {
    v1::Value { kind: Some(kind) }
}

fn column(name: &str, values: Vec<v1::Value>) -> v1::TableColumn {
    let name = name.to_owned();
    v1::TableColumn { name, values }
}

/// The join keys of some items.
fn items(items: Range<usize>) -> v1::TableColumn {
    let key = |item| value(ValueKind::StringValue(format!("item-{item}")));
    column(KEY, items.map(key).collect())
}

fn push(
    view: &str,
    items: Range<usize>,
    others: impl IntoIterator<Item = v1::TableColumn>,
) -> v1::PushRequest {
    let at = vec![value(ValueKind::TimestampMicros(NOON)); items.len()];
    let columns = [self::items(items), column("event_time", at)];
    v1::PushRequest {
        view: view.to_owned(),
        rows: Some(v1::Table {
            columns: columns.into_iter().chain(others).collect(),
            ..v1::Table::default()
        }),
        ..v1::PushRequest::default()
    }
}

/// Rows of some items with one number each.
pub(crate) fn rows(view: &str, items: Range<usize>) -> v1::PushRequest {
    let numbers = items
        .clone()
        .map(|item| value(ValueKind::Float64Value(item as f64)));
    let numbers = column("f0", numbers.collect());
    push(view, items, [numbers])
}

/// Rows of some items with a long string each.
pub(crate) fn long_rows(items: Range<usize>) -> v1::PushRequest {
    let text = value(ValueKind::StringValue("x".repeat(TEXT_BYTES)));
    let texts = column("text", vec![text; items.len()]);
    push(LONG, items, [texts])
}

/// A push with `count` nulls, which take two bytes each.
pub(crate) fn nulls(count: usize) -> v1::PushRequest {
    let nulls = column("f0", vec![v1::Value::default(); count]);
    v1::PushRequest {
        view: NARROW.to_owned(),
        rows: Some(v1::Table {
            columns: vec![nulls],
            ..v1::Table::default()
        }),
        ..v1::PushRequest::default()
    }
}

/// Reads all features of a service for the first `count` items.
pub(crate) fn read(service: &str, count: usize) -> v1::GetOnlineFeaturesRequest {
    v1::GetOnlineFeaturesRequest {
        service: service.to_owned(),
        entities: Some(v1::Table {
            columns: vec![items(0..count)],
            ..v1::Table::default()
        }),
        ..v1::GetOnlineFeaturesRequest::default()
    }
}

/// A Parquet spine file with the same string key in every row. Dictionary encoding stores the string only once.
pub(crate) fn file_with_repeated_key(bytes: usize, rows: usize) -> Vec<u8> {
    let texts = StringArray::from(vec!["k".repeat(bytes)]);
    let keys = DictionaryArray::<Int32Type>::new(Int32Array::from(vec![0; rows]), Arc::new(texts));
    let times = TimestampMicrosecondArray::from(vec![NOON + HOUR; rows]);
    let columns = [(KEY, Arc::new(keys) as ArrayRef), ("at", Arc::new(times))];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let level = ZstdLevel::try_new(3).unwrap();
    let properties = WriterProperties::builder().set_compression(Compression::ZSTD(level));
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties.build())).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

/// The messages that upload a file.
pub(crate) fn parts(name: &str, file: Vec<u8>) -> Vec<v1::UploadArtifactRequest> {
    vec![v1::UploadArtifactRequest {
        name: name.to_owned(),
        data: file.into(),
    }]
}

/// A training set for the examples in a file.
pub(crate) fn dataset(name: &str, artifact: v1::Artifact) -> v1::DatasetSpec {
    let spine = FileSpine {
        artifact: Some(artifact),
        timestamp: "at".to_owned(),
    };
    spec(name, NARROW, Kind::File(spine))
}

/// A training set for the rows with long strings.
pub(crate) fn view_dataset() -> v1::DatasetSpec {
    let spine = ViewSpine {
        view: LONG.to_owned(),
        timestamp: String::new(),
        from_micros: NOON - HOUR,
        until_micros: NOON + HOUR,
        keep_ties: false,
        at_arrival: false,
        filter: String::new(),
    };
    v1::DatasetSpec {
        label: "text".to_owned(),
        ..spec("texts", NARROW, Kind::View(spine))
    }
}

fn spec(name: &str, service: &str, kind: Kind) -> v1::DatasetSpec {
    v1::DatasetSpec {
        negative_sampling: None,
        keep: Vec::new(),
        name: name.to_owned(),
        service: service.to_owned(),
        spine: Some(v1::Spine { kind: Some(kind) }),
        label: String::new(),
    }
}
