//! Schema evolution: maps a view's declaration, which may change freely, to a storage schema that only grows.
//!
//! Invariant: a stored column and a tile part keep their positions permanently. Every schema version can therefore read the rows
//! and tiles of every other one.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use crate::catalog::backfill::BackfillProgress;
use crate::catalog::window::Aggregate;
use crate::catalog::{Column, FeatureView, InstalledView};
use crate::machine::validation::check_name;
use crate::row::DELETED;
use crate::value::{DataType, Value};

/// Separates the last name of a dropped column from its position. No declared name has that form.
const DROPPED: char = '#';
/// Precedes [`DROPPED`] after a name that needs cluster version 4, so that `Item #1` can be declared.
const NAME_END: char = '\u{1f}';

/// How the rows and tiles of a changed view are stored.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct StorageSchema {
    /// Every column that the view has had, in row order. The aggregates are those that maintain earlier tile parts, followed by
    /// the declared ones.
    #[n(0)]
    pub definition: FeatureView,
    /// The first type of each widened column. Values that fit are still stored as that type, so equal values have equal bytes.
    #[n(1)]
    pub narrow_types: BTreeMap<usize, DataType>,

    /// The columns that each earlier feature name exposed. Training sets and prediction logs keep those names.
    #[n(2)]
    pub former_features: BTreeMap<String, BTreeSet<usize>>,
    /// The running backfill, if any.
    #[n(3)]
    pub backfill: Option<BackfillProgress>,
    /// The positions of the dropped columns whose values are deleted. Since cluster version 4.
    #[n(4)]
    #[cbor(skip_if = "BTreeSet::is_empty")]
    pub cleared_columns: BTreeSet<usize>,
    /// The last schema version that cleared a column or an aggregate. Since cluster version 4.
    #[n(5)]
    pub cleared_in: Option<u32>,
}

impl Column {
    /// Whether this stored column is no longer declared.
    pub fn is_dropped(&self) -> bool {
        split_dropped(&self.name).is_some()
    }

    /// The name under which this stored column was last declared.
    pub fn last_name(&self) -> &str {
        split_dropped(&self.name).unwrap_or(self.name.as_str())
    }

    /// The name under which this column is stored at a position once it is dropped.
    pub fn dropped_name(&self, position: usize) -> String {
        let name = self.last_name();
        if check_name("name", name).is_ok() {
            format!("{name}{DROPPED}{position}")
        } else {
            format!("{name}{NAME_END}{DROPPED}{position}")
        }
    }
}

/// The last declared name in a [`Column::dropped_name`]; `None` for any other name.
pub(crate) fn split_dropped(stored: &str) -> Option<&str> {
    let (name, position) = stored.rsplit_once(DROPPED)?;
    position.parse::<u32>().ok()?;
    name.strip_suffix(NAME_END)
        .or_else(|| check_name("name", name).is_ok().then_some(name))
}

impl FeatureView {
    /// The previous name under which pushes may still send a renamed column, unless another column has taken it.
    pub fn former_name<'a>(&self, column: &'a Column) -> Option<&'a str> {
        column
            .renamed_from
            .as_deref()
            .filter(|name| !column.is_dropped() && self.column_position(name).is_none())
    }

    /// The previous and the current name of each feature that is named after a renamed column.
    pub fn renamed_features(&self) -> Vec<[String; 2]> {
        let mut names = Vec::new();
        for (column, former) in self
            .columns
            .iter()
            .filter_map(|it| Some((it, self.former_name(it)?)))
        {
            names.push([former.to_owned(), column.name.clone()]);
            for aggregate in self
                .aggregates
                .iter()
                .filter(|it| it.column == column.name && it.title.is_none())
            {
                names.push([
                    Aggregate {
                        column: former.to_owned(),
                        ..aggregate.clone()
                    }
                    .name(),
                    aggregate.name(),
                ]);
            }
        }
        names
    }

    /// The columns that a push may have besides its join keys and times. If a name occurs twice, the later entry applies.
    pub fn pushed_columns(&self) -> Vec<(&str, DataType)> {
        let former = self
            .columns
            .iter()
            .filter_map(|it| Some((self.former_name(it)?, it.data_type)));
        let current = self.columns.iter().map(|it| (it.name.as_str(), it.data_type));
        let mut columns: Vec<(&str, DataType)> = former.chain(current).collect();
        if !self.event_key.is_empty() {
            columns.push((DELETED, DataType::Bool));
        }
        columns
    }
}

impl InstalledView {
    /// The columns and aggregates at their positions in rows and tiles.
    #[inline]
    pub fn stored(&self) -> &FeatureView {
        self.storage
            .as_ref()
            .map_or(&self.definition, |storage| &storage.definition)
    }

    /// The declared columns, each with its position in stored rows.
    pub fn columns(&self) -> impl Iterator<Item = (usize, &Column)> {
        let declared = self.definition.columns.iter();
        declared.filter_map(|column| Some((self.stored().column_position(&column.name)?, column)))
    }

    /// The declared column with this name, or the one that was renamed from it, with its position in stored rows.
    pub fn column(&self, name: &str) -> Option<(usize, &Column)> {
        let is_named =
            |column: &Column| column.name == name || self.definition.former_name(column) == Some(name);
        self.columns().find(|(_, column)| is_named(column))
    }

    /// The position in [`Self::stored`] of the declared aggregate with this index.
    pub fn aggregate_position(&self, index: usize) -> usize {
        self.stored().aggregates.len() - self.definition.aggregates.len() + index
    }

    /// This schema version, reading the rows that the view has now. Their location and retention are not part of a definition.
    #[must_use]
    pub fn on_rows_of(&self, current: &Self) -> Self {
        let mut view = Self {
            id: current.id,
            loads: current.loads.clone(),
            kept_since: current.kept_since,
            ..self.clone()
        };
        view.definition.retention_micros = current.definition.retention_micros;
        view
    }

    /// See [`StorageSchema::cleared_in`].
    pub fn cleared_in(&self) -> Option<u32> {
        self.storage.as_ref()?.cleared_in
    }

    /// The running backfill, if any.
    pub fn backfill(&self) -> Option<&BackfillProgress> {
        self.storage.as_ref()?.backfill.as_ref()
    }

    /// The names of the PII columns that a current or former feature exposes.
    pub fn pii_columns(&self, feature: &str) -> Vec<&str> {
        let former = self
            .storage
            .iter()
            .filter_map(|storage| storage.former_features.get(feature));
        let former = former.flatten().map(|position| &self.stored().columns[*position]);
        let columns = self
            .definition
            .pii_columns(feature)
            .chain(former.filter(|column| column.pii));
        columns.map(Column::last_name).collect()
    }

    /// Whether a column is granted to the models of a project. A dropped column keeps its grants, because revisions still read it.
    pub fn grants_models(&self, column: &str, project: &str) -> bool {
        let stored = self.stored().columns.iter().rev();
        let mut columns = self.definition.columns.iter().chain(stored);
        let found = columns.find(|it| it.last_name() == column);
        found.is_some_and(|it| it.model_readers.iter().any(|reader| reader == project))
    }

    /// Whether the stored column at this position is float32, or was widened from it.
    pub fn holds_float32(&self, position: usize) -> bool {
        let narrow = self
            .storage
            .as_ref()
            .and_then(|storage| storage.narrow_types.get(&position));
        narrow
            .copied()
            .unwrap_or(self.stored().columns[position].data_type)
            == DataType::Float32
    }

    /// Converts the values of widened columns to their stored form.
    #[inline]
    pub fn narrow(&self, values: &mut [Value]) {
        for (position, data_type) in self.storage.iter().flat_map(|storage| &storage.narrow_types) {
            if let Some(value) = values.get_mut(*position)
                && let Some(narrow) = value.stored_as(*data_type)
                && narrow.as_number() == value.as_number()
            {
                *value = narrow;
            }
        }
    }
}
