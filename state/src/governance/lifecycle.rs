//! The commands that pin, change and delete definitions. They require cluster version 3.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::{Object, ObjectKind};
use crate::catalog::{Entity, FeatureService, FeatureView};
use crate::id::ViewId;
use crate::key::Key;

/// Maximum number of objects in an atomic apply.
pub const ATOMIC_OBJECTS_MAX: usize = 1_000;

/// A lifecycle command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum LifecycleCommand {
    /// Control: returns the revision with a service's current definitions, creating it if needed.
    #[n(0)]
    Pin(#[n(0)] String),
    /// Control: applies all declarations or none.
    #[n(1)]
    Apply(#[n(0)] Declarations),
    /// Data: performs one step of a view's backfill, which ends at the first full second after this many rows.
    #[n(2)]
    Backfill(#[n(0)] ViewId, #[n(1)] u64),
    /// Control: records the progress of a backfill.
    #[n(3)]
    ReportBackfill {
        /// The view's name.
        #[n(0)]
        view: String,
        /// The schema version being backfilled.
        #[n(1)]
        schema_version: u32,
        /// The rows read so far.
        #[n(2)]
        rows: u64,
        /// The number of finished groups.
        #[n(3)]
        groups: u64,
    },
    /// Deletes an object, unless another one in the same group depends on it.
    #[n(4)]
    Delete(#[n(0)] Deletion),
    /// Control: records that the rows of a deleted view are gone.
    #[n(5)]
    Purged(#[n(0)] ViewId),
    /// Data: records a location that an output is about to be exported to.
    #[n(10)]
    RecordExport(#[n(0)] crate::registry::output_files::OutputId, #[n(1)] String),
    /// Control: starts a backfill that deletes a view's dropped columns and aggregates that no revision reads. Returns their
    /// number. Since cluster version 4.
    #[n(11)]
    ClearDropped(#[n(0)] String),
    /// Control: adds the rows that one node has read to the progress of a backfill. Since cluster version 5.
    #[n(12)]
    CountBackfill {
        /// The view's name.
        #[n(0)]
        view: String,
        #[n(1)]
        schema_version: u32,
        #[n(2)]
        rows: u64,
    },
}

/// Objects that are declared together, in the order in which they are applied.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Declarations {
    #[n(0)]
    pub entities: Vec<Entity>,
    #[n(1)]
    pub views: Vec<FeatureView>,
    #[n(2)]
    pub services: Vec<FeatureService>,
    /// The schema version that each view must have. If set, no open load is discarded. Since cluster version 4.
    #[n(3)]
    #[serde(skip)]
    pub expected_version: Option<u32>,
}

/// An object to delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum Deletion {
    /// Control: a namespace.
    #[n(0)]
    Namespace(#[n(0)] String),
    /// Control: an entity.
    #[n(1)]
    Entity(#[n(0)] String),
    /// Control: a view with its rows.
    #[n(2)]
    View(#[n(0)] String),
    /// Data: one version of a dataset, or all.
    #[n(3)]
    Dataset(#[n(0)] String, #[n(1)] Option<u64>),
    /// Data: one version of a model, or the model with its versions and aliases.
    #[n(4)]
    Model(#[n(0)] String, #[n(1)] Option<u64>),
}

impl Declarations {
    /// Each declared object with its key.
    pub fn objects(&self) -> impl Iterator<Item = (Object, Key)> {
        let entry = |kind, key: fn(String) -> Key, name: &String| {
            (Object::named(kind, name.clone()), key(name.clone()))
        };
        let entities = self
            .entities
            .iter()
            .map(move |it| entry(ObjectKind::Entity, Key::Entity, &it.name));
        let views = self
            .views
            .iter()
            .map(move |it| entry(ObjectKind::View, Key::View, &it.name));
        let services = self
            .services
            .iter()
            .map(move |it| entry(ObjectKind::Service, Key::Service, &it.name));
        entities.chain(views).chain(services)
    }
}

impl Deletion {
    /// The key of the deleted record; `None` if there are several.
    pub fn key(&self) -> Option<Key> {
        Some(match self.clone() {
            Self::Namespace(name) => Key::Namespace(name),
            Self::Entity(name) => Key::Entity(name),
            Self::View(name) => Key::View(name),
            Self::Dataset(name, version) => Key::Dataset(name, version?),
            Self::Model(name, None) => Key::Model(name),
            Self::Model(name, Some(version)) => Key::ModelVersion(name, version),
        })
    }
}
