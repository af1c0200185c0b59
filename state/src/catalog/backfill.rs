//! Backfills: a pass over a view's history that seals its rows and recomputes its tiles.
//!
//! It runs when a view gains aggregates that its tiles lack, when its retention is shortened, when dropped features are cleared,
//! and once to convert a view from before cluster version 3.
//!
//! Invariant: reads are exact throughout. They use rows or narrower tiles in place of a missing or incomplete tile.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::window::Hop;
use crate::entity::EntityKey;
use crate::id::Timestamp;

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
    /// The tile widths that reads must not use until the view is converted, although its windows have them.
    #[cbor(n(0), with = "crate::machine::packed")]
    pub new_hops: Vec<Hop>,
    /// Whether the entities with a current row are done, so that only those with replaced events remain.
    #[n(2)]
    pub is_second_pass: bool,
    /// The next entity.
    #[cbor(n(3), with = "crate::machine::packed")]
    pub entity: EntityKey,
    /// The newest event time of that entity that remains.
    #[n(4)]
    pub newest: Timestamp,
}
