//! Namespaces: separate groups for some entities, and the failures that those groups have to survive.
//!
//! A namespace's span is assigned once, and splits add groups to it. The namespace `default` has the groups that the cluster was created
//! with. A namespace that is a project's home also holds its named objects: models, jobs, datasets, drift windows, runs.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::slot::Span;
use crate::topology::regions::Regions;

/// The voters needed to survive a zone outage, each in a different zone of the home region.
pub const ZONE_VOTERS: usize = 3;
/// The voters needed to survive a region outage, at most two per region.
pub const REGION_VOTERS: usize = 5;
/// Maximum voters per region for a group that must survive a region outage.
pub const VOTERS_PER_REGION_MAX: usize = 2;

/// A namespace's survival goal and home region.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub enum Policy {
    /// Uses the replication factor, spread over regions and then zones, with no home region or learners.
    #[default]
    #[n(0)]
    Anywhere,
    /// Every voter in the home region, in distinct zones; a learner in every other region.
    #[n(1)]
    SurviveZone {
        /// The region of the voters.
        #[n(0)]
        home: String,
    },
    /// Five voters, two in the home region and at most two in any; a learner in each region without a voter.
    #[n(2)]
    SurviveRegion {
        /// The region of the leader.
        #[n(0)]
        home: String,
    },
}

impl Policy {
    /// The home region.
    pub fn home(&self) -> Option<&str> {
        match self {
            Self::Anywhere => None,
            Self::SurviveZone { home } | Self::SurviveRegion { home } => Some(home),
        }
    }

    /// Voters per group where there are enough nodes; `factor` is the cluster's replication factor.
    pub fn voters(&self, factor: usize) -> usize {
        match self {
            Self::Anywhere => factor,
            Self::SurviveZone { .. } => factor.max(ZONE_VOTERS),
            Self::SurviveRegion { .. } => factor.max(REGION_VOTERS),
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anywhere => f.write_str("anywhere"),
            Self::SurviveZone { home } => write!(f, "survive zone, home {home}"),
            Self::SurviveRegion { home } => write!(f, "survive region, home {home}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Namespace {
    #[n(0)]
    pub name: String,
    /// The groups that it was created with.
    #[n(1)]
    pub span: Span,
    /// Their placement policy.
    #[n(2)]
    pub policy: Policy,
    #[n(3)]
    pub created_at: Timestamp,
    /// The regions that its data is restricted to. Since cluster version 3.
    #[n(4)]
    #[cbor(skip_if = "Regions::is_anywhere")]
    #[serde(skip)]
    pub regions: Regions,
}

impl Namespace {
    /// The name that holds the empty groups of a deleted namespace until a new one reuses them. Users cannot declare it.
    pub fn deleted_name(&self) -> String {
        format!("(deleted {})", self.span.first)
    }

    /// Whether it only holds the groups of a deleted namespace.
    pub fn is_deleted(&self) -> bool {
        self.name == self.deleted_name()
    }
}
