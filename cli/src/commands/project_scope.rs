//! The subcommands that are about the whole cluster instead of one project.

use super::{ClientCommand, auth};
use crate::access::Access;

impl ClientCommand {
    /// The connection options for this subcommand. An exported `COVEY_PROJECT` never narrows a diagnosis or a copy.
    pub(super) fn access(&self, access: &Access) -> Access {
        let is_cluster_wide = match self {
            Self::Status(_)
            | Self::Debug(_)
            | Self::Node(_)
            | Self::Group(_)
            | Self::Rebalance(_)
            | Self::Reclaim(_)
            | Self::ReplicationFactor(_)
            | Self::Upgrade(_)
            | Self::Verify(_)
            | Self::Backup(_)
            | Self::Namespace(_)
            | Self::Project(_)
            | Self::Login(_) => true,
            Self::Top(_) | Self::Doctor(_) => access.explicit_project().is_none(),
            Self::Cost(_) => access.selected_project().is_none(),
            Self::Auth(it) => !matches!(it, auth::Auth::CanI { .. }),
            Self::Feature(_)
            | Self::Source(_)
            | Self::Sql(_)
            | Self::Feast(_)
            | Self::Dataset(_)
            | Self::Train(_)
            | Self::Job(_)
            | Self::Experiment(_)
            | Self::Run(_)
            | Self::Model(_)
            | Self::Deploy(_)
            | Self::Rollout(_)
            | Self::Rollback(_)
            | Self::Predict(_)
            | Self::Recommend(_)
            | Self::Predictions(_)
            | Self::Replay(_)
            | Self::Label(_)
            | Self::Drift(_)
            | Self::Alert(_)
            | Self::Pipeline(_)
            | Self::Apply(_)
            | Self::Plan(_)
            | Self::Lineage(_)
            | Self::Delete(_)
            | Self::Logout(_)
            | Self::Context(_)
            | Self::Token(_)
            | Self::Owner(_)
            | Self::Cert(_)
            | Self::Audit(_)
            | Self::Version(_)
            | Self::Schema => false,
        };
        let access = if is_cluster_wide { access.across_projects() } else { access.clone() };
        Access {
            allows_stale: self.is_read_only(),
            ..access
        }
    }
}
