//! The feature definitions that a model version reads.

use std::collections::BTreeSet;

use super::VersionSpec;
use crate::catalog::revision::{FeatureDefinition, ServiceRef, ServiceRevision};
use crate::id::Digest;

impl VersionSpec {
    /// The definitions of its inputs; `None` if requests provide them directly.
    pub fn pinned_service(&self) -> Option<ServiceRef<'_>> {
        Some(
            ServiceRef::pinned(self.service.as_ref()?, self.service_revision)
                .with_rules(self.rules.as_deref()),
        )
    }
}

impl ServiceRevision {
    /// The definitions that a model's inputs depend on.
    pub fn inputs_of(&self, model: &VersionSpec) -> Vec<FeatureDefinition> {
        let features = model.signature.iter().map(|field| field.feature().to_owned());
        self.closure(&features.collect::<BTreeSet<String>>())
    }

    /// A digest of [`Self::inputs_of`] that is the same in every cluster with these definitions.
    pub fn inputs_digest(&self, model: &VersionSpec) -> Digest {
        let texts: Vec<_> = self
            .inputs_of(model)
            .into_iter()
            .map(|it| (it.name, it.text))
            .collect();
        Digest::of(&minicbor::to_vec(texts).expect("writing to a Vec cannot fail"))
    }
}
