//! Changes: the only way to modify a group's replicated map.

use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::record::Record;

/// One change to a group's replicated map. Staging it cannot fail.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Stores the record under the key.
    Put(Key, Record),
    /// Deletes the record under the key.
    Delete(Key),
    /// Deletes every key from the first (inclusive) to the second (exclusive). Both keys belong to the same table.
    DeleteRange(Key, Key),
}
