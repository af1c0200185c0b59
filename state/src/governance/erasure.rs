//! Commands for erasing an entity's data.
//!
//! The node that handles an erasure finds the entity's records in every group and lists them in commands, so that applying an
//! entry never scans. Records that are already gone are ignored, so the request is safe to retry.

pub mod files;
pub mod index;
pub mod job;
pub mod kinds;

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use self::job::{ErasureJob, ErasureProgress};
use crate::entity::EntityKey;
use crate::id::{GroupId, Timestamp, ViewId};
use crate::jobs::build_filter::BuildFilter;
use crate::jobs::dataset::DatasetManifest;
use crate::key::Key;
use crate::row::RowVersion;

/// Maximum number of records listed in one command.
pub const ERASURE_BATCH_MAX: usize = 10_000;
/// How long an erasure may take from its listing until it has reached all groups. A recovery repeats those that began this long before a loss.
pub const ERASURE_MICROS_MAX: i64 = crate::time_span::HOUR;
/// Maximum number of training set versions that one command replaces.
pub const REWRITES_MAX: usize = 64;

/// The data to erase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum Erasure {
    /// All of an entity's data in a view: the current row, history, replaced event versions and tiles.
    #[n(0)]
    Rows {
        #[n(0)]
        view: ViewId,
        #[cbor(n(1), with = "crate::machine::packed")]
        entity: EntityKey,
    },
    /// A view's rejected rows.
    #[n(1)]
    DeadLetters {
        #[n(0)]
        view: ViewId,
        /// Each row's log index and position in its command.
        #[n(1)]
        letters: BTreeSet<(u64, u32)>,
    },
    /// Prediction log entries, with their labels.
    #[n(2)]
    Predictions {
        /// Their location.
        #[n(0)]
        place: PredictionLogPosition,
        /// The ids to erase; other predictions are preserved.
        #[n(1)]
        ids: BTreeSet<String>,
    },
    /// Outcomes of predictions: scores with their labels.
    #[n(3)]
    Outcomes {
        #[n(0)]
        deployment: String,
        /// Each outcome's window start and prediction id.
        #[n(1)]
        outcomes: BTreeSet<(Timestamp, String)>,
    },
    /// The file of a training set version. Its manifest remains and records the erasure time.
    #[n(4)]
    Dataset {
        #[n(0)]
        name: String,
        #[n(1)]
        version: u64,
    },
    /// The files of a finished batch prediction. Its record remains and stores the erasure time.
    #[n(5)]
    Job {
        #[n(0)]
        id: String,
    },
    /// The results of calls that scored and recorded events. Tombstones remain, so that a retry records nothing. Needs cluster
    /// version 3.
    #[n(6)]
    Receipts {
        /// Each receipt's response bucket and unique request id; see [`Key::Response`].
        #[n(0)]
        receipts: BTreeSet<(Timestamp, u128)>,
    },
    /// The files of training set versions, each of which is replaced by a new version without the entity's rows. Unless the newest
    /// version is among them, it is registered again, so that older data does not become the newest. Needs cluster version 3.
    #[n(7)]
    Rewrite {
        /// The training set's name.
        #[n(0)]
        name: String,
        /// The new versions, in ascending order of [`crate::jobs::dataset::Rewrite::from`].
        #[n(1)]
        versions: Vec<DatasetManifest>,
    },
    /// Like [`Self::Rows`], but keeps the rows after an event time. Needs cluster version 3.
    #[n(20)]
    RowsUntil {
        #[n(0)]
        view: ViewId,
        #[cbor(n(1), with = "crate::machine::packed")]
        entity: EntityKey,
        /// The latest event time that is erased.
        #[n(2)]
        until: Timestamp,
    },
    /// All versions of events, in a stored stream or a view that is derived from one. Needs cluster version 4.
    #[n(21)]
    Events {
        #[n(0)]
        view: ViewId,
        /// Each event's entity and [event key](Key::Event).
        #[cbor(n(1), with = "crate::machine::packed")]
        events: BTreeSet<(EntityKey, EntityKey)>,
    },
    /// Replaced versions of events in a stored stream. Needs cluster version 4. Since version 5, a lost version also replaces one.
    #[n(22)]
    Versions {
        #[n(0)]
        view: ViewId,
        /// The versions, by event ID.
        #[cbor(n(1), with = "crate::machine::packed")]
        versions: BTreeMap<EntityKey, BTreeSet<RowVersion>>,
    },
    /// Nothing. It sets [`Key::last_erasure`], by which a training set build learns that it may have read erased data. Needs cluster
    /// version 4.
    #[n(23)]
    Notice {
        /// The projects that an erasure has reached.
        #[n(0)]
        projects: BTreeSet<String>,
    },
    /// The contents of a skipped log entry. Its record remains. Needs cluster version 5.
    #[n(24)]
    SkippedEntry {
        #[n(0)]
        group: GroupId,
        #[n(1)]
        index: u64,
    },
    /// Versions of events in a derived view. If an event's current version is among them, all its versions are erased. Needs cluster
    /// version 5.
    #[n(25)]
    DerivedVersions {
        #[n(0)]
        view: ViewId,
        /// The versions, by entity and [event key](Key::Event).
        #[cbor(n(1), with = "crate::machine::packed")]
        versions: BTreeMap<(EntityKey, EntityKey), BTreeSet<RowVersion>>,
    },
    /// Nothing yet. It [withholds](crate::rows::last_copies::Withheld) events of a stored stream from its views, until these versions are
    /// erased. Needs cluster version 5.
    #[n(26)]
    Withhold {
        #[n(0)]
        view: ViewId,
        #[n(1)]
        history: u128,
        /// The versions, by event ID.
        #[cbor(n(2), with = "crate::machine::packed")]
        versions: BTreeMap<EntityKey, BTreeSet<RowVersion>>,
    },
    /// Like [`Self::Notice`], from an erasure that has filtered the running builds. It sets [`Key::last_filtered_erasure`]. Needs cluster
    /// version 5.
    #[n(27)]
    FilteredNotice {
        #[n(0)]
        projects: BTreeSet<String>,
    },
    /// Examples of a training set build, unless it has registered its result. Needs cluster version 5.
    #[n(28)]
    Build {
        /// The job.
        #[n(0)]
        id: String,
        #[n(1)]
        filters: Vec<BuildFilter>,
    },
    /// Nothing. It stores the record from which an interrupted erasure is resumed. Needs cluster version 5.
    #[n(29)]
    Begin(#[n(0)] Box<ErasureJob>),
    /// Nothing. It updates that record, and returns 0 if there is none. Needs cluster version 5.
    #[n(30)]
    Progress {
        #[n(0)]
        id: String,
        #[n(1)]
        progress: ErasureProgress,
    },
    /// That record. Needs cluster version 5.
    #[n(31)]
    End {
        #[n(0)]
        id: String,
    },
}

/// The location of one day's predictions from one flush; see [`Key::Served`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
pub struct PredictionLogPosition {
    #[n(0)]
    pub deployment: String,
    /// The day of their event times.
    #[n(1)]
    pub day: Timestamp,
    /// The log index of the flush.
    #[n(2)]
    pub index: u64,
    /// The position in the flush.
    #[n(3)]
    pub ordinal: u32,
}

impl PredictionLogPosition {
    /// A location that sorts before every prediction.
    pub const fn first() -> Self {
        Self {
            deployment: String::new(),
            day: Timestamp::MIN,
            index: 0,
            ordinal: 0,
        }
    }

    pub fn key(&self) -> Key {
        Key::Served(self.deployment.clone(), self.day, self.index, self.ordinal)
    }
}
