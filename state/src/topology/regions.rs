//! The regions to which a namespace is restricted (`docs/internals/design/privacy.md`).

use std::collections::BTreeSet;
use std::fmt;

use minicbor::{Decode, Encode};

/// The maximum number of regions in a restriction.
pub const REGIONS_MAX: usize = 32;

/// The regions whose nodes may store a namespace's data. Without any, all nodes may.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct Regions(#[n(0)] BTreeSet<String>);

/// No restriction.
pub static ANYWHERE: Regions = Regions(BTreeSet::new());

impl Regions {
    /// Whether there is no restriction.
    pub fn is_anywhere(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the nodes of a region may store the data.
    pub fn admits(&self, region: &str) -> bool {
        self.is_anywhere() || self.0.contains(region)
    }

    /// Whether `other` admits every region that this admits.
    pub fn is_within(&self, other: &Self) -> bool {
        other.is_anywhere() || (!self.is_anywhere() && self.0.is_subset(&other.0))
    }

    /// The names of the regions, in ascending order.
    pub fn names(&self) -> Vec<String> {
        self.0.iter().cloned().collect()
    }
}

impl FromIterator<String> for Regions {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> Self {
        Self(names.into_iter().collect())
    }
}

impl fmt::Display for Regions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0 => f.write_str("any region"),
            1 => write!(f, "region {}", self.names().concat()),
            _ => write!(f, "regions {}", self.names().join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn regions(names: &str) -> Regions {
        names.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn no_restriction_is_the_widest() {
        for (inner, outer, expected) in [
            ("", "", true),
            ("eu", "", true),
            ("", "eu", false),
            ("eu", "eu uk", true),
            ("eu uk", "eu", false),
            ("us", "eu", false),
        ] {
            let found = regions(inner).is_within(&regions(outer));
            assert_eq!(found, expected, "[{inner}] in [{outer}]");
        }
    }
}
