//! Keeps a restore, recovery or promotion, which puts all groups on one node, within the regions of restricted namespaces.

use anyhow::bail;
use covey_runtime::config::Config;
use covey_runtime::control::ControlState;
use covey_state::GroupId;

use super::node::NodeStores;

/// The operator's consent to break region restrictions.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct RegionCheck {
    /// Proceed even if --region is outside the regions of a restricted namespace. Its data moves there once nodes join in them
    #[arg(long)]
    pub(super) allow_outside_regions: bool,
}

impl RegionCheck {
    /// Fails if the control group in these stores restricts a namespace to other regions than this node's.
    pub(super) fn run(self, config: &Config, stores: &NodeStores) -> anyhow::Result<()> {
        let catalog = ControlState::read(&stores.statedb.group(GroupId::CONTROL).read(), 0)?;
        let excluding = catalog.restricted().find(|it| !it.regions.admits(&config.region));
        if let Some(namespace) = excluding
            && !self.allow_outside_regions
        {
            bail!(
                "namespace `{}` is restricted to {}, and this node is in region {}: use a node there and pass its --region, or \
                 pass --allow-outside-regions",
                namespace.name,
                namespace.regions,
                config.region
            );
        }
        Ok(())
    }
}
