//! The cluster version: the feature level that every node is known to support.
//!
//! A newer binary can run in an older cluster, and writes nothing that the oldest node cannot read. Once every node is upgraded,
//! the version is raised permanently. Each entry carries its proposer's version, and a group is at the highest version of any
//! entry it has applied successfully. So the log alone determines entry semantics and record formats, and old logs replay with
//! their original results.
//!
//! Invariant: a group's version never decreases.

mod feature;

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use self::feature::ClusterFeature;

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(transparent)]
pub struct ClusterVersion(#[n(0)] u32);

impl ClusterVersion {
    /// The version of the first release, 0.1.
    pub const V1: Self = Self(1);
    /// The version of release 0.2.
    pub const V2: Self = Self(2);
    /// The version of release 0.3.
    pub const V3: Self = Self(3);
    /// The version of release 0.4.
    pub const V4: Self = Self(4);
    /// The version of release 0.5.
    pub const V5: Self = Self(5);
    /// The newest version that this binary supports.
    pub const CURRENT: Self = Self::V5;

    /// The release (major, minor) that introduced each version, newest first.
    const SINCE: [(Self, (u64, u64)); 5] = [
        (Self::V5, (0, 5)),
        (Self::V4, (0, 4)),
        (Self::V3, (0, 3)),
        (Self::V2, (0, 2)),
        (Self::V1, (0, 1)),
    ];

    /// The newest version that a binary supports, given its package version such as `0.2.0`. Newer binaries are assumed to
    /// support only what this one does.
    pub fn of_binary(binary: &str) -> Self {
        let mut numbers = binary.split('.').map(|part| part.parse().unwrap_or(0));
        let release = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        let supported = Self::SINCE.iter().find(|(_, since)| *since <= release);
        supported.map_or(Self::V1, |(version, _)| *version)
    }

    /// Whether a cluster at this version may use a feature.
    #[inline]
    pub const fn supports(self, feature: ClusterFeature) -> bool {
        self.0 >= feature.since().0
    }

    /// The opposite of [`Self::supports`].
    #[inline]
    pub const fn lacks(self, feature: ClusterFeature) -> bool {
        !self.supports(feature)
    }

    /// The version with this number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Its number.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// The version of an entry or a cluster that specifies none.
    pub(crate) const fn first() -> Self {
        Self::V1
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Written by a newer binary, for a cluster version that this binary does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it requires cluster version {found}, and this binary understands versions up to {CURRENT}: start a newer one", CURRENT = ClusterVersion::CURRENT)]
pub struct TooNew {
    /// The cluster version that it names.
    pub found: ClusterVersion,
}

/// The version that supports those of the features that are used.
pub(crate) fn needs<const N: usize>(features: [(ClusterFeature, bool); N]) -> ClusterVersion {
    let used = features.into_iter().filter(|(_, is_used)| *is_used);
    used.map(|(feature, _)| feature.since())
        .fold(ClusterVersion::V1, Ord::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_supports_the_newest_version_up_to_its_release() {
        for (binary, version) in [
            ("0.1.0", ClusterVersion::V1),
            ("0.1.9", ClusterVersion::V1),
            ("0.2.0", ClusterVersion::V2),
            ("0.3.0", ClusterVersion::V3),
            ("0.4.0", ClusterVersion::V4),
            ("0.5.0", ClusterVersion::V5),
            ("1.0.0-rc.1", ClusterVersion::CURRENT),
            ("unknown", ClusterVersion::V1),
        ] {
            assert_eq!(ClusterVersion::of_binary(binary), version, "{binary}");
        }
        let package = env!("CARGO_PKG_VERSION");
        assert_eq!(ClusterVersion::of_binary(package), ClusterVersion::CURRENT);
    }
}
