//! The model versions of logged predictions.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::{VersionId, VersionSpec};
use covey_state::{Key, Record};

use super::freshness::Freshness;

/// Model versions, each read once.
#[derive(Debug, Default)]
pub struct LoggedVersions {
    /// `None` for a deleted version.
    specs: BTreeMap<VersionId, Option<VersionSpec>>,
    freshness: Freshness,
}

impl LoggedVersions {
    /// The class names of a version; empty if it has none or was deleted.
    pub async fn load_classes(
        &mut self,
        ctx: &Context,
        caller: &Caller,
        version: &VersionId,
    ) -> Result<&[String], Failure> {
        if !self.specs.contains_key(version) {
            let group = ctx.groups.group_of_name(&version.model);
            let key = Key::ModelVersion(version.model.clone(), version.number);
            let consistency = self.freshness.next(caller, group);
            let mut record = ctx.groups.get(caller, group, key.clone(), consistency).await?;
            // The version may be newer than the first read.
            if record.is_none() && consistency != Consistency::Linearizable {
                record = ctx
                    .groups
                    .get(caller, group, key, Consistency::Linearizable)
                    .await?;
            }
            let spec = match record {
                Some(Record::ModelVersion(stored)) => Some(stored.spec),
                _ => None,
            };
            self.specs.insert(version.clone(), spec);
        }
        Ok(self.classes(version))
    }

    /// A version that was loaded before; `None` if it was deleted.
    pub(super) fn get(&self, version: &VersionId) -> Option<&VersionSpec> {
        self.specs.get(version)?.as_ref()
    }

    /// The class names of a version that was loaded before.
    pub(super) fn classes(&self, version: &VersionId) -> &[String] {
        self.get(version)
            .map(|it| it.classes.as_slice())
            .unwrap_or_default()
    }
}
