//! Streams: a name that several feature views share, so that one push or source feeds them all.
//!
//! A stream has no record of its own. It exists while a view declares it.

use crate::catalog::{Column, FeatureView, InstalledView};
use crate::entity::JoinKey;
use crate::row::DELETED;
use crate::value::DataType;

/// The maximum number of views per stream.
pub const STREAM_VIEWS_MAX: usize = 32;

impl FeatureView {
    /// Whether a push or source with this destination writes to the view.
    pub fn is_fed_by(&self, destination: &str) -> bool {
        self.name == destination || self.stream.as_deref() == Some(destination)
    }

    /// The fields that the view takes from an event, other than its times, with their types. Includes former column names.
    pub fn event_fields<'a>(&'a self, keys: &'a [JoinKey]) -> Vec<(&'a str, DataType)> {
        let mut fields: Vec<_> = keys
            .iter()
            .map(|key| (key.name.as_str(), key.data_type))
            .collect();
        for column in &self.columns {
            fields.push((column.name.as_str(), column.data_type));
            fields.extend(self.former_name(column).map(|name| (name, column.data_type)));
        }
        fields.extend((!self.event_key.is_empty()).then_some((DELETED, DataType::Bool)));
        fields
    }

    /// The names of all fields that the view takes from an event.
    pub fn event_field_names<'a>(&'a self, keys: &'a [JoinKey]) -> Vec<&'a str> {
        let fields = self.event_fields(keys).into_iter().map(|(name, _)| name);
        fields.chain(["event_time", "created_time"]).collect()
    }
}

/// Those of `views` that declare a stream.
pub fn members<'a>(
    views: impl IntoIterator<Item = &'a InstalledView>,
    stream: &str,
) -> impl Iterator<Item = &'a InstalledView> {
    let views = views.into_iter();
    views.filter(move |view| view.definition.stream.as_deref() == Some(stream))
}

/// The type in which a field is decoded for two views; `None` if no type serves both.
pub fn common_type(one: DataType, other: DataType) -> Option<DataType> {
    use DataType::{Float32, Float64, Int32, Int64};
    match (one, other) {
        (Int32, Int64) | (Int64, Int32) => Some(Int64),
        (Float32, Float64) | (Float64, Float32) => Some(Float64),
        _ => (one == other).then_some(one),
    }
}

/// The join keys and columns of all views of a stream, as one declaration for decoding its events; `None` without views.
pub fn combine(stream: &str, views: &[(&[JoinKey], &FeatureView)]) -> Option<(Vec<JoinKey>, FeatureView)> {
    let mut combined = FeatureView {
        name: stream.to_owned(),
        columns: Vec::new(),
        aggregates: Vec::new(),
        ..views.first()?.1.clone()
    };
    let mut keys: Vec<JoinKey> = Vec::new();
    for key in views.iter().flat_map(|(keys, _)| keys.iter()) {
        if keys.iter().all(|known| known.name != key.name) {
            keys.push(key.clone());
        }
    }
    for (_, view) in views {
        combined.future_tolerance_micros = combined.future_tolerance_micros.min(view.future_tolerance_micros);
        for (name, data_type) in view.event_fields(&[]) {
            if keys.iter().any(|key| key.name == name) || name == DELETED && !view.event_key.is_empty() {
                continue;
            }
            match combined.columns.iter_mut().find(|known| known.name == name) {
                Some(known) => known.data_type = common_type(known.data_type, data_type).unwrap_or(data_type),
                None => combined.columns.push(Column {
                    name: name.to_owned(),
                    data_type,
                    nullable: true,
                    rules: Vec::new(),
                    pii: false,
                    renamed_from: None,
                    model_readers: Vec::new(),
                }),
            }
        }
    }
    Some((keys, combined))
}
