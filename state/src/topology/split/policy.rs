//! When the groups of a namespace are split without a command for each.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A namespace's split settings. With the default, groups are split only one by one, by command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct SplitPolicy {
    /// Groups are split until the namespace has this many.
    #[n(0)]
    pub target: u64,
    /// The thresholds for automatic splits; `None` if they are off.
    #[n(1)]
    pub auto: Option<AutoSplit>,
}

/// The thresholds above which a group is split. At least one is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct AutoSplit {
    /// The size on disk in bytes; 0 for no threshold.
    #[n(0)]
    pub bytes: u64,
    /// Log entries and reads per second; 0 for no threshold.
    #[n(1)]
    pub load: u64,
    /// Automatic splits stop when the namespace has this many groups.
    #[n(2)]
    pub groups_max: u64,
}
