//! How an erasure treats each kind of stored record, and each kind of window value.
//!
//! Invariant: no match here has a wildcard arm, so a new kind does not compile until its treatment is stated.

#![deny(clippy::wildcard_enum_match_arm)]

use crate::catalog::window::Function;
use crate::entity::EntityKey;
use crate::key::Key;

/// How an erasure treats a kind of record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment<'a> {
    /// It belongs to this entity or event, and is erased with it. A purge rewrites all keys of the entity.
    Owned(&'a EntityKey),
    /// A search finds the records that refer to the entity, and a command erases them or their files.
    Searched,
    /// It may quote an entity's values, and is deleted within days anyway.
    Expires,
    /// It may hold an entity's values without its join key. The report lists it as not erased or not searched.
    Reported,
    /// It holds definitions, counters, positions or keyed hashes.
    Impersonal,
}

/// What the value of a window says about the events in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WindowValue {
    /// It repeats their values. An erasure searches the stored features of other entities for those of the erased events.
    Copy,
    /// It is computed from all of them, and stays in stored features.
    Statistic,
}

impl Key {
    /// How an erasure treats its record. Formatted manually as a table.
    #[rustfmt::skip]
    pub const fn treatment(&self) -> Treatment<'_> {
        match self {
            Self::Latest(entity, _) | Self::History(entity, ..) | Self::Tile(entity, ..) | Self::Replaced(entity, ..)
            | Self::Event(entity, ..) | Self::Replacement(entity, _) => Treatment::Owned(entity),

            Self::DeadLetter(..) | Self::Served(..) | Self::Prediction(..) | Self::Outcome(..) | Self::ScorePair(..)
            | Self::Response(..) | Self::Dataset(..) | Self::Job(_) | Self::Skipped(_) | Self::Erasure(_) => Treatment::Searched,

            Self::Request(_) | Self::EarlyLabel(..) | Self::PredictionAge(..) | Self::Receipt(..) | Self::Outbox(..)
            | Self::Backfill(_) | Self::Derivation(..) => Treatment::Expires,

            Self::ModelVersion(..) | Self::DriftWindow(..) | Self::DriftReport(..) | Self::DriftSegment(..) | Self::Alert(..)
            | Self::AlertRule(_) | Self::PipelineRun(..) | Self::Run(..) | Self::RunFile(..) | Self::RunIndex(..)
            | Self::Source(_) | Self::SourceMark(..) => Treatment::Reported,

            Self::Clock | Self::RequestAge(..) | Self::ProducerFloor(_) | Self::Due(..) | Self::Plain(_) | Self::LastNumber(_)
            | Self::Cluster | Self::Node(_) | Self::Placement(_) | Self::Namespace(_) | Self::Shard | Self::SlotTable
            | Self::Entity(_) | Self::View(_) | Self::Service(_) | Self::Revision(..) | Self::Derived(..) | Self::DeletedView(_)
            | Self::Schema(..) | Self::SchemaHead(_) | Self::Retired(_) | Self::Omissions(_) | Self::Columnar(_)
            | Self::LetterCounts(_) | Self::StoredRows(..) | Self::CatalogFloor(_) | Self::SuppressionList | Self::Suppression(_)
            | Self::Model(_) | Self::Alias(..) | Self::AliasMove(..) | Self::ProtectedAlias(..) | Self::DeletedVersions(_)
            | Self::Notes(..) | Self::Experiment(_) | Self::ExperimentName(_) | Self::NextExperiment | Self::RunPoint(..)
            | Self::Deployment(_) | Self::PairSet(_) | Self::Monitor(_) | Self::DriftFlush(..) | Self::DriftSummary(_)
            | Self::DriftOpen(..) | Self::LogChanges(_) | Self::Pipeline(_) | Self::OpenJob(_) | Self::OpenRun(..)
            | Self::Role(_) | Self::RoleBinding(_) | Self::Token(_) | Self::AccessSettings | Self::Project(_) | Self::Share(_)
            | Self::DeletedProject(_) | Self::Usage(_) | Self::Audit(_) | Self::AuditBounds | Self::AuditCount(..) => Treatment::Impersonal,
        }
    }
}

impl Function {
    /// What its result says about the events in its window.
    pub const fn window_value(self) -> WindowValue {
        match self {
            Self::First
            | Self::FirstN
            | Self::Last
            | Self::LastN
            | Self::LastNDistinct
            | Self::TopK
            | Self::Min
            | Self::Max
            | Self::Quantile => WindowValue::Copy,
            Self::Count
            | Self::Sum
            | Self::Mean
            | Self::Variance
            | Self::Stddev
            | Self::DistinctCount
            | Self::TopShare
            | Self::DecayedSum
            | Self::DecayedMean
            | Self::Trend
            | Self::Skewness
            | Self::Kurtosis
            | Self::TimeSinceLast
            | Self::TimeSinceFirst => WindowValue::Statistic,
        }
    }
}
