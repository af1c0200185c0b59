//! Point-in-time training sets: their specification, and the manifest from which a set can be rebuilt.

mod filter;
mod grid;
mod parts;
mod sampling;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::revision::ServiceRef;
use crate::id::{Digest, GroupId, Timestamp};
use crate::machine::version::{ClusterFeature as Feature, ClusterVersion, needs};
use crate::registry::Artifact;
use crate::rows::read::Cutoff;
use crate::serving::labels::LabelRule;

pub use self::filter::ExampleFilter;
pub use self::grid::{
    GridCalendar, GridOptions, GridSpine, HORIZON_COLUMN, HORIZON_MAX, LabelFunction, ORIGINS_MAX,
    TARGET_DATE_COLUMN, TARGET_TIME_COLUMN,
};
pub use self::parts::{DatasetPart, PARTS_MAX, PinnedInputs, SpinePosition, ViewPosition};
pub use self::sampling::{NegativeSampling, WEIGHT_COLUMN};

/// The rows that a training set is built around: one per example, with entity keys, a time and a label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum Spine {
    /// The history of a view whose columns hold the join keys, the time and the label.
    #[n(0)]
    View {
        /// The view's name.
        #[n(0)]
        view: String,
        /// The timestamp column whose value features are read as of; `None` for the row's own event time.
        #[n(1)]
        timestamp: Option<String>,
        /// Rows with that time before this are excluded.
        #[n(2)]
        from: Timestamp,
        /// Rows with that time at or after this are excluded.
        #[n(3)]
        until: Timestamp,
    },
    /// A Parquet file that the caller has uploaded.
    #[n(1)]
    File {
        /// The file's chunks in the artifact store.
        #[n(0)]
        artifact: Artifact,
        /// The timestamp column.
        #[n(1)]
        timestamp: String,
    },
    /// A deployment's prediction log, with the labels received since. Features have their served values.
    #[n(2)]
    Served {
        /// The deployment's name.
        #[n(0)]
        deployment: String,
        /// Predictions with an event time before this are excluded.
        #[n(1)]
        from: Timestamp,
        /// Predictions with an event time at or after this are excluded.
        #[n(2)]
        until: Timestamp,
    },
    /// Every entity of a view at regular forecast origins; since cluster version 3.
    #[n(3)]
    Grid(#[n(0)] GridSpine),
}

impl Spine {
    /// The view that the examples come from, if any.
    pub fn view(&self) -> Option<&str> {
        match self {
            Self::View { view, .. } | Self::Grid(GridSpine { view, .. }) => Some(view),
            Self::File { .. } | Self::Served { .. } => None,
        }
    }
}

/// A training set specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct DatasetSpec {
    /// The dataset's name; each build is a new version of it.
    #[n(0)]
    pub name: String,
    /// The feature service whose features are joined to the spine.
    #[n(1)]
    pub service: String,
    /// The examples.
    #[n(2)]
    pub spine: Spine,
    /// The label column of the spine; `None` for a set without labels.
    #[n(3)]
    pub label: Option<String>,
    /// Whether all rows of a view spine that share an entity and event time are examples, instead of only the last.
    #[cbor(n(4), skip_if = "std::ops::Not::not")]
    #[serde(skip)]
    pub keep_ties: bool,
    /// Keeps only a fraction of the negative examples, and adds a weight column.
    #[n(5)]
    #[serde(skip)]
    pub sampling: Option<NegativeSampling>,
    /// Whether the features that a prediction has not logged with this service's definition are computed as of the prediction,
    /// instead of being null. Since cluster version 4.
    #[cbor(n(6), skip_if = "std::ops::Not::not")]
    #[serde(skip)]
    pub recompute: bool,
    /// Whether an example from a view also sees the earlier events that arrived up to its own created time, as a recorded event
    /// does. Since cluster version 4.
    #[cbor(n(7), skip_if = "std::ops::Not::not")]
    #[serde(skip)]
    pub at_arrival: bool,
    /// Other columns of a view or file spine that are copied into the set. Since cluster version 4.
    #[cbor(n(8), skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub keep: Vec<String>,
    /// Selects the examples among the rows of a view spine. Since cluster version 5.
    #[n(9)]
    #[serde(skip)]
    pub filter: Option<Box<ExampleFilter>>,
}

/// A built training set. `partitions` are fixed here, for every later job on any number of nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct DatasetManifest {
    #[n(0)]
    pub spec: DatasetSpec,
    /// The version, from 1.
    #[n(1)]
    pub version: u64,
    /// The log index of each data group at which its rows were read.
    #[n(2)]
    pub log_indexes: BTreeMap<GroupId, u64>,
    /// The schema version of each view that was read.
    #[n(3)]
    pub view_versions: BTreeMap<String, u32>,
    /// The Parquet file.
    #[n(4)]
    pub artifact: Artifact,
    /// Rows in the file.
    #[n(5)]
    pub rows: u64,
    /// Column names in file order.
    #[n(6)]
    pub columns: Vec<String>,
    /// Rows of each logical partition, in file order; they add up to `rows`.
    #[n(7)]
    pub partitions: Vec<u64>,
    /// SHA-256 of the file, the dataset's content hash.
    #[n(8)]
    pub content: Digest,
    /// When it was registered.
    #[n(9)]
    pub created_at: Timestamp,
    /// Whether an example includes rows at its exact timestamp, and rows that became known later.
    #[n(10)]
    #[cbor(skip_if = "Cutoff::is_default")]
    #[serde(skip)]
    pub cutoff: Cutoff,
    /// PII columns left empty because the user who built the set may not read them.
    #[n(11)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub masked: Vec<String>,
    /// When its file was erased, because it held an entity that was erased.
    #[n(12)]
    #[serde(skip)]
    pub erased_at: Option<Timestamp>,
    /// The service revision that it was built with; see [`Self::pinned_service`].
    #[n(13)]
    #[serde(skip)]
    pub service_revision: Option<u64>,
    /// The label policy that applied to its examples, if any, and the maturity cutoff.
    #[n(14)]
    #[serde(skip)]
    pub labels: Option<LabelRule>,
    /// The rows per part that the user requested, if any.
    #[n(15)]
    #[serde(skip)]
    pub part_rows: Option<u64>,
    /// When its build started. Windows that ended in the future at that time are null. `None` before cluster version 3.
    #[n(16)]
    #[serde(skip)]
    pub pinned_at: Option<Timestamp>,
    /// The part files within its output, and where they were exported.
    #[n(20)]
    #[cbor(skip_if = "crate::registry::output_files::OutputFiles::is_empty")]
    #[serde(skip)]
    pub files: crate::registry::output_files::OutputFiles,
    /// Set if an erasure derived it from another version.
    #[n(25)]
    #[serde(skip)]
    pub rewritten: Option<Rewrite>,
    /// See [`PinnedInputs::rules`].
    #[n(26)]
    #[serde(skip)]
    pub rules: Option<ClusterVersion>,
}

/// How an erasure derived a version from an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Rewrite {
    /// The earlier version.
    #[n(0)]
    pub from: u64,
    /// The number of its rows that were left out.
    #[n(1)]
    pub removed_rows: u64,
}

impl DatasetSpec {
    /// The column with each example's event time.
    pub fn time_column(&self) -> &str {
        match &self.spine {
            Spine::View {
                timestamp: Some(name),
                ..
            }
            | Spine::File { timestamp: name, .. } => name.as_str(),
            Spine::View { .. } | Spine::Served { .. } | Spine::Grid(_) => "event_time",
        }
    }

    /// The join keys and columns that its filter reads.
    pub fn filter_inputs(&self) -> Vec<String> {
        let names = self.filter.iter().flat_map(|it| it.expression.features());
        names.map(str::to_owned).collect()
    }

    /// Whether its spine is a grid on a calendar, which needs [`Feature::ComputedFeatures`].
    pub const fn has_calendar(&self) -> bool {
        matches!(&self.spine, Spine::Grid(grid) if grid.calendar.is_some())
    }

    /// The field of a setting that needs [`Feature::Fingerprints`], if it has one.
    pub fn option_of_version_4(&self) -> Option<&'static str> {
        match &self.spine {
            _ if !self.keep.is_empty() => Some("keep"),
            Spine::View { .. } if self.at_arrival => Some("spine.at_arrival"),
            Spine::Grid(grid) if grid.options.skip_empty => Some("spine.grid.skip_empty"),
            Spine::Grid(grid) if grid.options.skip_inactive => Some("spine.grid.skip_inactive"),
            Spine::View { .. } | Spine::File { .. } | Spine::Served { .. } | Spine::Grid(_) => {
                self.recompute.then_some("spine.recompute")
            }
        }
    }
}

impl DatasetManifest {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            spec, version: _, log_indexes: _, view_versions: _, artifact: _, rows: _, columns: _, partitions: _, content: _, created_at: _,
            cutoff: _, masked, erased_at: _, service_revision, labels, part_rows, pinned_at, files, rewritten, rules,
        } = self;
        let DatasetSpec { name: _, service: _, spine, label: _, keep_ties, sampling, recompute: _, at_arrival: _, keep: _, filter } = spec;
        needs([
            (Feature::Erasure, !masked.is_empty()),
            (Feature::PredictionLog, matches!(spine, Spine::Served { .. })),
            (Feature::DatasetBuilds, matches!(spine, Spine::Grid(_)) || part_rows.is_some() || pinned_at.is_some() || *keep_ties || sampling.is_some()),
            (Feature::Fingerprints, rules.is_some() || spec.option_of_version_4().is_some()),
            (Feature::ExampleFilters, filter.is_some()),
            (Feature::ComputedFeatures, spec.has_calendar()),
            (Feature::LabelPolicies, labels.is_some()),
            (Feature::OutputFiles, !files.is_empty()),
            (Feature::Revisions, service_revision.is_some()),
            (Feature::Suppression, rewritten.is_some()),
        ])
    }

    /// The column with the row weights, if negative examples were sampled.
    pub fn weight_column(&self) -> Option<&'static str> {
        self.spec.sampling.map(|_| WEIGHT_COLUMN)
    }
}

impl DatasetManifest {
    /// The definitions that it was built with.
    pub fn pinned_service(&self) -> ServiceRef<'_> {
        ServiceRef::pinned(&self.spec.service, self.service_revision)
    }
}
