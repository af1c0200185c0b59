//! The catalog: entities, feature views and feature services, in their declared and stored forms.
//!
//! For example, the view `payments` of the entity `card` declares the column `amount` and its sum over a [`window`] of seven days, and the
//! service `fraud` selects both. A changed declaration only appends to the view's storage schema ([`evolution`]), so a model that has
//! pinned an earlier [`revision`] of the service still reads the same values.

pub mod backfill;
pub mod calendar;
pub mod completeness;
pub mod computed;
pub mod event_roles;
pub mod evolution;
pub mod joined;
pub mod joined_values;
pub mod load;
pub mod revision;
pub mod rule_features;
pub mod stream;
pub mod transformation;
pub mod vector_index;
pub mod window;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::local_name;
use crate::catalog::event_roles::EventDefinition;
use crate::catalog::evolution::StorageSchema;
use crate::catalog::joined::JoinedColumn;
use crate::catalog::load::Loads;
use crate::catalog::transformation::Transformation;
use crate::catalog::vector_index::VectorIndex;
use crate::catalog::window::{Aggregate, Hop};
use crate::entity::JoinKey;
use crate::id::{Timestamp, ViewId};
use crate::machine::version::{ClusterFeature as Feature, ClusterVersion, needs};
use crate::slot::Span;
use crate::time_span::DAY;
use crate::value::{DataType, Value};

/// The owner and tags of a catalog object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Annotations {
    /// A person or a team; empty if unset.
    #[n(0)]
    pub owner: String,
    /// User-defined tags.
    #[n(1)]
    pub tags: Vec<String>,
}

impl Annotations {
    /// Whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.owner.is_empty() && self.tags.is_empty()
    }
}

/// The kind of object that features describe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Entity {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub description: String,
    /// The join keys, in key order; at least one.
    #[n(2)]
    pub join_keys: Vec<JoinKey>,
    /// The namespace whose groups hold its rows; immutable.
    #[n(3)]
    pub namespace: String,
    /// Owner and tags.
    #[n(4)]
    #[cbor(skip_if = "Annotations::is_empty")]
    #[serde(skip)]
    pub annotations: Annotations,
    /// What the columns of its stored stream mean. Read it through [`Self::event_definition`].
    #[n(5)]
    #[serde(skip)]
    pub events: Option<Box<EventDefinition>>,
}

impl Entity {
    /// What the columns of its stored stream mean, also if it was declared before cluster version 5.
    pub fn event_definition(&self) -> Option<EventDefinition> {
        let declared = self.events.as_deref().cloned();
        declared.or_else(|| event_roles::annotation(&self.description))
    }
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self { name: _, description: _, join_keys: _, namespace: _, annotations, events } = self;
        needs([(Feature::Annotations, !annotations.is_empty()), (Feature::EventRules, events.is_some())])
    }
}

/// A constraint on a column's values. Rows that violate it become dead letters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Rule {
    /// A number must not be below this.
    #[n(0)]
    Min(#[n(0)] f64),
    /// A number must not be above this.
    #[n(1)]
    Max(#[n(0)] f64),
    /// The value must be one of these.
    #[n(2)]
    OneOf(#[n(0)] Vec<Value>),
}

/// A column of a feature view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Column {
    /// Unique name within the view.
    #[n(0)]
    pub name: String,
    /// The type of its values.
    #[n(1)]
    pub data_type: DataType,
    /// Whether a row may omit it.
    #[n(2)]
    pub nullable: bool,
    /// Additional constraints, all of which must hold.
    #[n(3)]
    pub rules: Vec<Rule>,
    /// Whether it contains PII, which requires read permission on this column.
    #[n(4)]
    #[cbor(skip_if = "is_unmarked")]
    #[serde(skip)]
    pub pii: bool,
    /// The previous name of a renamed column.
    #[n(5)]
    #[serde(skip)]
    pub renamed_from: Option<String>,
    /// The projects whose deployed models may receive this PII column, since cluster version 4.
    #[n(6)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub model_readers: Vec<String>,
}

impl Column {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self { name: _, data_type, nullable: _, rules: _, pii, renamed_from, model_readers } = self;
        needs([
            (Feature::ExtendedViews, *pii || !data_type.is_legacy()),
            (Feature::Revisions, renamed_from.is_some()),
            (Feature::ColumnGrants, !model_readers.is_empty()),
        ])
    }
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "the encoder passes a reference to each field"
)]
const fn is_unmarked(pii: &bool) -> bool {
    !*pii
}

/// A feature view as declared: one entity, typed columns, and aggregates over windows of event time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct FeatureView {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub description: String,
    /// The entity whose join keys its rows carry.
    #[n(2)]
    pub entity: String,
    /// The columns, in row order.
    #[n(3)]
    pub columns: Vec<Column>,
    /// How long a row is current after its event time, in microseconds; `None` for no expiry.
    #[n(4)]
    pub ttl_micros: Option<i64>,
    /// How far ahead of the cluster's clock an event time may be, in microseconds.
    #[n(5)]
    pub future_tolerance_micros: i64,
    /// Aggregates over windows, in feature order.
    #[n(6)]
    pub aggregates: Vec<Aggregate>,
    /// Retention of rows and tiles from their event time, in microseconds; `None` for unlimited. An entity's current row is
    /// always retained.
    #[n(8)]
    #[serde(skip)]
    pub retention_micros: Option<i64>,
    /// The columns and join keys whose values identify an event: a later row with the same values replaces the earlier one. Empty if every row
    /// is a separate event. Immutable.
    #[n(9)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub event_key: Vec<String>,
    /// Approximate nearest neighbor indexes on its vector columns.
    #[n(12)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub indexes: Vec<VectorIndex>,
    /// Owner and tags.
    #[n(10)]
    #[cbor(skip_if = "Annotations::is_empty")]
    #[serde(skip)]
    pub annotations: Annotations,
    /// The [stream] that feeds it, since cluster version 3.
    #[n(11)]
    #[serde(skip)]
    pub stream: Option<String>,
    /// The expressions of its [computed] columns and join keys, since cluster version 5.
    #[n(13)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub computed: Vec<Transformation>,
    /// The lookups of its [joined] columns and join keys, since cluster version 5.
    #[n(14)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub joined: Vec<JoinedColumn>,
}

/// Whether a view may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Phase {
    /// The control group has accepted the schema; the data groups are still installing it.
    #[n(0)]
    Installing,
    /// Every data group has installed the schema.
    #[n(1)]
    Active,
}

/// A stored feature view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct InstalledView {
    /// The compact id used in keys.
    #[n(0)]
    pub id: ViewId,
    /// Starts at 1 and increments whenever the columns or aggregates change.
    #[n(1)]
    pub schema_version: u32,
    /// Whether every data group has installed this version.
    #[n(2)]
    pub phase: Phase,
    /// The join keys of its entity, copied so that a data group does not need the entity.
    #[n(3)]
    pub join_keys: Vec<JoinKey>,
    /// The groups that hold its rows: those of its entity's namespace.
    #[n(4)]
    pub span: Span,
    /// The declaration.
    #[n(5)]
    pub definition: FeatureView,
    /// When the control group accepted this version.
    #[n(6)]
    pub changed_at: Timestamp,
    /// Rows with an earlier event time may be deleted already: an earlier version of the view had a shorter retention.
    #[n(7)]
    #[serde(skip)]
    pub kept_since: Option<Timestamp>,
    /// Bulk load state.
    #[n(8)]
    #[cbor(skip_if = "Loads::is_empty")]
    #[serde(skip)]
    pub loads: Loads,
    /// The storage schema; `None` while it equals the declaration.
    #[n(9)]
    #[serde(skip)]
    pub storage: Option<Box<StorageSchema>>,
    /// Set if its project's name has been reused.
    #[n(10)]
    #[serde(skip)]
    pub succession: Option<crate::access::project::Succession>,
    /// The id that it was created with, which a load does not change. Producer sequence numbers are stored under it. `None` if
    /// it was created below cluster version 4, and shares them with the other such views of its project.
    #[n(11)]
    #[serde(skip)]
    pub first_id: Option<ViewId>,
    /// The origins of its project, copied so that a data group does not need the project.
    #[n(12)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub origins: Vec<crate::access::project::ProjectOrigin>,
    /// For a view that is derived from a stored [stream], the cluster's history at its creation. Since cluster version 4.
    #[n(13)]
    #[serde(skip)]
    pub derived_in: Option<u128>,
}

/// A feature supplied by the caller with the request, not read from the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct RequestFeature {
    /// The feature's name in requests and in model signatures.
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub data_type: DataType,
    /// Whether it contains PII. Its stored values then require read permission on `column/SERVICE__NAME`.
    #[n(2)]
    #[cbor(skip_if = "is_unmarked")]
    #[serde(skip)]
    pub pii: bool,
}

impl RequestFeature {}

/// Features taken from one view.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct ViewSelection {
    /// The view's name.
    #[n(0)]
    pub view: String,
    /// Names of columns or aggregates; empty means all of them.
    #[n(1)]
    pub features: Vec<String>,
    /// The entity's role, such as `buyer`, if a service reads the view for several entities per request.
    #[n(2)]
    #[serde(skip)]
    pub role: Option<String>,
    /// Maps join keys to their names in requests, or to the features that supply them. Unlisted keys keep their names.
    #[n(3)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub keys: BTreeMap<String, String>,
    /// See [`InstalledView::within`]. Since cluster version 5.
    #[n(4)]
    #[serde(skip)]
    pub tolerance_micros: Option<i64>,
    /// If a list feature supplies the view's only join key, the position of the element, from 1. Since cluster version 5.
    #[n(5)]
    #[serde(skip)]
    pub element: Option<u32>,
}

/// A named list of features that a model is trained on and served with.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct FeatureService {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub description: String,
    /// Features read from the store, in feature order; see [`ViewSelection::name_of`] for the names in vectors.
    #[n(2)]
    pub views: Vec<ViewSelection>,
    /// The features that the caller supplies; in feature order they follow those of the views.
    #[n(3)]
    pub request: Vec<RequestFeature>,
    /// Owner and tags.
    #[n(4)]
    #[cbor(skip_if = "Annotations::is_empty")]
    #[serde(skip)]
    pub annotations: Annotations,
    /// Features computed from preceding ones; they come last in feature order.
    #[n(5)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub transformations: Vec<Transformation>,
}

impl FeatureService {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self { name: _, description: _, views, request, annotations, transformations } = self;
        needs([
            (Feature::Annotations, !annotations.is_empty()),
            (Feature::ExtendedViews, !transformations.is_empty() || !views.iter().all(ViewSelection::is_legacy)),
            (Feature::ExtendedWindows, transformations.iter().any(|it| it.expression.needs_v3())),
            (Feature::ComputedFeatures, transformations.iter().any(|it| it.expression.needs_v5())),
            (Feature::ComputedFeatures, views.iter().any(|it| it.tolerance_micros.is_some() || it.element.is_some())),
            (Feature::Lineage, request.iter().any(|it| it.pii)),
            (Feature::Vectors, request.iter().any(|it| it.data_type.is_sequence())),
        ])
    }
}

/// Whether a join key's name refers to a feature of another selection. Only such names have two consecutive underscores.
pub fn is_lookup_key(name: &str) -> bool {
    name.contains("__")
}

impl ViewSelection {
    /// The name of a feature in vectors: `view__feature`, and `role__view__feature` if there is a role. It omits the view's project.
    pub fn name_of(&self, feature: &str) -> String {
        let view = local_name(&self.view);
        match &self.role {
            Some(role) => format!("{role}__{view}__{feature}"),
            None => format!("{view}__{feature}"),
        }
    }

    /// The features of other selections that supply join keys.
    pub fn lookup_keys(&self) -> impl Iterator<Item = &String> {
        self.keys.values().filter(|name| is_lookup_key(name))
    }

    /// The name that a join key has in requests.
    pub fn key_name<'a>(&'a self, join_key: &'a str) -> &'a str {
        self.keys.get(join_key).map_or(join_key, String::as_str)
    }

    /// Whether release 0.1 supports it.
    pub fn is_legacy(&self) -> bool {
        self.role.is_none() && self.keys.is_empty()
    }
}

impl InstalledView {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            id: _, schema_version: _, phase: _, join_keys: _, span: _, definition, changed_at: _, kept_since: _, loads: _, storage, succession,
            first_id, origins, derived_in,
        } = self;
        let version = needs([
            (Feature::Float32Comparisons, definition.aggregates.iter().any(Aggregate::is_rounded)),
            (Feature::Revisions, storage.is_some()),
            (Feature::ColumnGrants, self.stored().has_grants()),
            (Feature::StoredStreams, derived_in.is_some()),
            (Feature::ProjectSuccession, succession.is_some() || first_id.is_some() || !origins.is_empty()),
        ]);
        version.max(definition.required_version())
    }

    /// The event time from which every row is still stored at `now`; `None` if rows are never deleted.
    pub fn retained_since(&self, now: Timestamp) -> Option<Timestamp> {
        let retention = self.definition.retention_micros;
        let since = retention.map(|retention| now.plus_micros(-retention));
        since.max(self.kept_since)
    }

    /// The start of the oldest day that every replica still stores. A decision must not depend on earlier rows.
    pub fn stored_since(&self, now: Timestamp) -> Timestamp {
        self.retained_since(now)
            .map_or(Timestamp::MIN, |since| since.floor_to(DAY))
    }
}

impl FeatureView {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            name: _, description: _, entity: _, columns, ttl_micros: _, future_tolerance_micros: _, aggregates, retention_micros, event_key, indexes,
            annotations, stream, computed, joined,
        } = self;
        let version = needs([
            (Feature::Annotations, !annotations.is_empty()),
            (Feature::ComputedFeatures, !computed.is_empty() || !joined.is_empty() || aggregates.iter().any(Aggregate::needs_v5)),
            (Feature::Events, !event_key.is_empty()),
            (Feature::Expiry, retention_micros.is_some()),
            (Feature::ExtendedViews, !aggregates.iter().all(Aggregate::is_legacy)),
            (Feature::ExtendedWindows, aggregates.iter().any(Aggregate::needs_v3)),
            (Feature::RowCounts, aggregates.iter().any(Aggregate::counts_rows)),
            (Feature::Streams, stream.is_some()),
            (Feature::StoredStreams, self.stores_stream()),
            (Feature::Vectors, !indexes.is_empty()),
        ]);
        columns.iter().map(Column::required_version).fold(version, Ord::max)
    }

    /// The lookback of a feature read, in microseconds: the larger of the TTL and the windows' lookbacks. `None` if the
    /// current row never expires.
    pub fn lookback_micros(&self) -> Option<i64> {
        let windows = self.aggregates.iter().map(Aggregate::lookback_micros);
        self.ttl_micros.map(|ttl| windows.fold(ttl, i64::max))
    }

    /// The positions of the [`Self::event_key`] columns in a row; `None` without an event key. Join keys have no position, so
    /// there are none if an entity has only one event.
    pub fn event_positions(&self) -> Option<Vec<usize>> {
        let positions = self
            .event_key
            .iter()
            .filter_map(|name| self.column_position(name));
        (!self.event_key.is_empty()).then(|| positions.collect())
    }

    /// The part of the [`Self::event_key`] that distinguishes the events of one entity.
    pub fn event_columns(&self) -> impl Iterator<Item = &String> {
        self.event_key
            .iter()
            .filter(|name| self.column_position(name).is_some())
    }

    /// The distinct hop sizes of its windows, in ascending order.
    pub fn hops(&self) -> Vec<Hop> {
        let mut hops: Vec<Hop> = self.aggregates.iter().map(Aggregate::hop).collect();
        hops.sort_unstable();
        hops.dedup();
        hops
    }

    /// The position of a column among the row's values.
    pub fn column_position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// Whether any column has [`Column::model_readers`].
    pub fn has_grants(&self) -> bool {
        self.columns.iter().any(|column| !column.model_readers.is_empty())
    }

    /// The PII columns that a feature exposes.
    pub fn pii_columns<'a>(&'a self, feature: &str) -> impl Iterator<Item = &'a Column> {
        self.exposed_columns(feature).filter(|column| column.pii)
    }

    /// The columns that a feature exposes: the column itself, or the aggregated column and the filter columns. A count does not
    /// expose the aggregated column, unless that is computed or joined. Such a column also exposes its inputs.
    pub fn exposed_columns<'a>(&'a self, feature: &str) -> impl Iterator<Item = &'a Column> {
        let mut windows = self.aggregates.iter();
        let window = windows.find(|window| window.name() == feature);
        let is_read = move |name: &str| match window {
            None => name == feature,
            Some(window) => {
                // Whether a computed value is null can depend on the values of its inputs.
                let exposes_input = window.function.exposes_values() || self.derives(name);
                let mut conditions = window.conditions.iter();
                conditions.any(|condition| condition.column == name) || exposes_input && window.column == name
            }
        };
        let is_input = move |name: &str| {
            let mut computed = self.computed.iter().map(|it| it.name.as_str());
            computed.any(|it| is_read(it) && self.computes_from(it, name))
        };
        let is_key = move |name: &str| {
            let mut joined = self
                .joined
                .iter()
                .filter(|it| it.keys.values().any(|key| key == name));
            joined.any(|it| is_read(&it.name) || is_input(&it.name))
        };
        let columns = self.columns.iter();
        columns.filter(move |column| is_read(&column.name) || is_input(&column.name) || is_key(&column.name))
    }

    /// The names of all features it yields: its columns, then its aggregates.
    pub fn feature_names(&self) -> Vec<String> {
        let columns = self.columns.iter().map(|column| column.name.clone());
        columns
            .chain(self.aggregates.iter().map(Aggregate::name))
            .collect()
    }

    /// The type of the feature at a position of [`Self::feature_names`].
    pub fn feature_type(&self, position: usize) -> DataType {
        let Some(aggregate) = position.checked_sub(self.columns.len()) else {
            return self.columns[position].data_type;
        };
        let aggregate = &self.aggregates[aggregate];
        let column = self.column_position(&aggregate.column);
        let column = column.map_or(DataType::Float64, |column| self.columns[column].data_type);
        aggregate.function.data_type(column)
    }
}

/// A catalog object that can be removed by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Removable {
    /// A feature service. Its pinned revisions remain.
    #[n(0)]
    Service,
    #[n(1)]
    Deployment,
    #[n(2)]
    Monitor,
    #[n(3)]
    Pipeline,
}

#[cfg(test)]
mod tests;
