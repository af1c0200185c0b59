//! The searches that nodes send each other, and their results. Variants are only appended.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::PredictionLogPosition;
use covey_state::rows::suppression::Suppression;
use covey_state::{Digest, RequestId, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

use super::{
    EventMatches, EventScan, FeatureValues, KeyMatches, KeyScan, KeyStrings, MissingValues, ValueScan,
};

/// What to look for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Search {
    /// The number of rows of an entity in a view, including replaced rows.
    Rows { view: ViewId, entity: EntityKey },
    /// The rejected rows of these entities in a view.
    DeadLetters {
        view: ViewId,
        /// The entities.
        keys: KeyStrings,
    },
    /// The logged predictions for these entities, across all deployments.
    Predictions {
        /// The names of the join keys.
        names: Vec<String>,
        /// The entities.
        keys: KeyStrings,
        /// The position where the previous page ended.
        after: PredictionLogPosition,
    },
    /// The outcomes of predictions.
    Outcomes {
        deployment: String,
        /// The ids of the predictions.
        ids: BTreeSet<String>,
    },
    /// The dead letters of another entity's view whose raw event has the keys. Needs cluster version 3.
    RawEvents {
        view: ViewId,
        /// The names of the join keys.
        names: Vec<String>,
        /// The entities.
        keys: KeyStrings,
    },
    /// The receipts of calls that read features or recorded events of these entities. Needs cluster version 3.
    Receipts {
        /// The entities; see [`covey_state::serving::receipt::key_digest`].
        digests: BTreeSet<u64>,
        /// The response bucket and the request id at which the page begins.
        from: (Timestamp, RequestId),
    },
    /// The logged predictions with one of these values in any join key, or in one of these features. Needs cluster version 3.
    LoggedValues {
        /// The names of the features.
        features: BTreeSet<String>,
        /// The values; see [`super::key_text`].
        values: BTreeSet<String>,
        /// The position where the previous page ended.
        after: PredictionLogPosition,
    },
    /// The number of a view's dead letters whose key is unreadable, and that [`Self::DeadLetters`] does not find. Needs cluster
    /// version 3.
    UnmatchedLetters {
        view: ViewId,
        /// The entities.
        keys: KeyStrings,
    },
    /// The number of dead letters or outcomes that a search finds, without the limit of a page. Needs cluster version 3.
    Count(Box<Search>),
    /// The stored join keys that have an entry in the suppression list. Needs cluster version 3.
    Suppressed(Box<KeyScan>),
    /// The rows of a stored stream that refer to some entities. Needs cluster version 4.
    Events(Box<EventScan>),
    /// The dead letters that have the keys in these fields, or in their raw event. Needs cluster version 4.
    EventLetters {
        view: ViewId,
        fields: Vec<Field>,
        /// The names of the fields.
        names: Vec<String>,
        keys: KeyStrings,
    },
    /// The logged predictions that may be those of some events of a stored stream. Needs cluster version 4.
    LoggedEvents {
        /// The stream's name.
        stream: String,
        /// The names of its join keys.
        names: Vec<String>,
        /// The events; see [`super::logged_events`].
        digests: BTreeSet<u64>,
        /// The position where the previous page ended.
        after: PredictionLogPosition,
    },
    /// The values that none of a stored stream's remaining rows has. Needs cluster version 5.
    MissingValues(Box<ValueScan>),
    /// The logged predictions with a copy of an erased value. Needs cluster version 5.
    LoggedCopies {
        copies: FeatureValues,
        /// The position where the previous page ended.
        after: PredictionLogPosition,
    },
    /// Another search, through the value index if that can narrow it. Needs cluster version 5.
    Indexed(Box<Search>),
    /// Like [`Self::LoggedEvents`], for events with these IDs. Needs cluster version 5.
    LoggedEventIds {
        stream: String,
        names: Vec<String>,
        ids: KeyStrings,
        after: PredictionLogPosition,
    },
    /// Like [`Self::Receipts`], for those with one of these values in an output. Needs cluster version 5.
    ReceiptCopies {
        digests: BTreeSet<u64>,
        /// See [`super::value_texts`].
        values: BTreeSet<String>,
        from: (Timestamp, RequestId),
    },
    /// The entries of the suppression list whose revision is after `after`, at least those up to `until`. Needs cluster version 5.
    SuppressionChanges {
        after: Timestamp,
        until: Timestamp,
        /// The entry at which the page begins.
        from: Digest,
    },
    /// Like [`Self::Events`], in the history of a derived view. Needs cluster version 5.
    HistoryRows(Box<EventScan>),
}

/// A search result. The variant matches the search.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TraceMatches {
    /// See [`Search::Rows`], [`Search::UnmatchedLetters`] and [`Search::Count`].
    Rows(u64),
    /// See [`Search::DeadLetters`]: at most `ERASURE_BATCH_MAX`, each by its log index and its position there.
    DeadLetters(BTreeSet<(u64, u32)>),
    /// See [`Search::Predictions`] and [`Search::LoggedValues`].
    Predictions {
        /// The prediction ids by log position.
        found: Vec<(PredictionLogPosition, BTreeSet<String>)>,
        /// Where to resume; `None` at the end.
        next: Option<PredictionLogPosition>,
    },
    /// See [`Search::Outcomes`]: at most `ERASURE_BATCH_MAX`, each by the start of its window and its id.
    Outcomes(BTreeSet<(Timestamp, String)>),
    /// See [`Search::Receipts`].
    Receipts {
        /// At most `ERASURE_BATCH_MAX` by deployment, each by its response bucket and request id.
        found: BTreeMap<String, BTreeSet<(Timestamp, u128)>>,
        /// Where to resume; `None` at the end.
        next: Option<(Timestamp, RequestId)>,
    },
    /// See [`Search::Suppressed`].
    Suppressed(Box<KeyMatches>),
    /// See [`Search::Events`] and [`Search::HistoryRows`].
    Events(EventMatches),
    /// See [`Search::MissingValues`].
    MissingValues(MissingValues),
    /// See [`Search::Indexed`]: the replica has built more of its index. Repeat the search.
    Indexing,
    /// See [`Search::SuppressionChanges`].
    SuppressionChanges {
        /// At most `ERASURE_BATCH_MAX`.
        found: Vec<(Digest, Suppression)>,
        /// Where to resume; `None` at the end.
        next: Option<Digest>,
    },
}
