//! Backfills: computing the tiles of new aggregates from a view's stored history.
//!
//! Invariant: reads are exact throughout. They ignore a new tile width until it is complete, and recompute incomplete tiles from
//! rows.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::window::Hop;

/// A view's backfill, as last reported to the control group.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BackfillProgress {
    /// The aggregates whose tiles are being computed.
    #[n(0)]
    pub features: Vec<String>,
    /// The rows read so far.
    #[n(1)]
    pub rows: u64,
    /// The number of finished groups.
    #[n(2)]
    pub groups: u64,
}

/// A data group's position in a backfill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct BackfillCursor {
    /// The tile widths that reads must not use yet.
    #[cbor(n(0), with = "crate::packed")]
    pub new_hops: Vec<Hop>,
    /// Whether the tiles of the other widths lack parts.
    #[n(1)]
    pub has_new_parts: bool,
    /// Whether the current rows are done, so that only replaced rows remain.
    #[n(2)]
    pub is_second_pass: bool,
    /// The next entity.
    #[cbor(n(3), with = "crate::packed")]
    pub entity: EntityKey,
    /// The newest event time of that entity that remains.
    #[n(4)]
    pub newest: Timestamp,
}
