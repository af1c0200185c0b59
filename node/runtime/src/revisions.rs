//! Resolves and creates service revisions. See [`covey_state::catalog::revision`].

use std::borrow::Cow;
use std::collections::BTreeSet;

use covey_state::catalog::Phase;
use covey_state::catalog::revision::{ServiceRef, ServiceRevision};
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::serving::deployment::Deployment;
use covey_state::{ClusterFeature, Command, GroupId};
use futures::future::BoxFuture;

use crate::caller::Caller;
use crate::catalog_sync::wait_for_propagation;
use crate::context::Context;
use crate::control::ControlState;
use crate::error::Failure;

impl ControlState {
    /// The definitions that a reference names.
    pub fn definitions(&self, service: ServiceRef<'_>) -> Result<Cow<'_, ServiceRevision>, Failure> {
        let name = service.name;
        if let Some(number) = service.revision {
            match self
                .revisions
                .get(name)
                .and_then(|revisions| revisions.get(&number))
            {
                Some(revision) => return Ok(Cow::Borrowed(revision)),
                None if service.is_legacy => {}
                None => return Err(Failure::not_found("service revision", format!("{name}@{number}"))),
            }
        }
        let service = self.services.get(name).cloned();
        let service = service.ok_or_else(|| Failure::not_found("service", name))?;
        let views = service
            .views
            .iter()
            .filter_map(|it| Some((it.view.clone(), self.views.get(&it.view)?.clone())));
        Ok(Cow::Owned(ServiceRevision {
            views: views.collect(),
            service,
        }))
    }

    /// The names of the features that a deployment reads from its rules service.
    pub fn pinned_rule_inputs<'a>(&self, spec: &'a Deployment) -> BTreeSet<&'a str> {
        let definitions = spec.rules_reference().and_then(|it| self.definitions(it).ok());
        let features = definitions.map(|it| it.features()).unwrap_or_default();
        spec.rule_inputs()
            .filter(|name| features.iter().any(|it| it.name == *name))
            .collect()
    }

    /// A service's revisions with their numbers, oldest first.
    pub fn revisions_of(&self, service: &str) -> impl Iterator<Item = (u64, &ServiceRevision)> + use<'_> {
        let revisions = self.revisions.get(service).into_iter().flatten();
        revisions.map(|(number, revision)| (*number, revision))
    }

    /// The revision with a service's current definitions, if they have been pinned.
    pub fn current_revision(&self, service: &str) -> Option<u64> {
        let features = self.definitions(ServiceRef::current(service)).ok()?.features();
        let found = self
            .revisions_of(service)
            .find(|(_, revision)| revision.features() == features);
        found.map(|(number, _)| number)
    }

    /// The features that were added, removed or redefined since a revision. Empty if the service was removed.
    pub fn changed_since(&self, service: ServiceRef<'_>) -> BTreeSet<String> {
        match (
            self.definitions(service),
            self.definitions(ServiceRef::current(service.name)),
        ) {
            (Ok(pinned), Ok(current)) => pinned.changed_features(&current),
            _ => BTreeSet::new(),
        }
    }

    /// The features that a new build of this dataset would compute differently.
    pub fn stale_features(&self, dataset: &DatasetManifest) -> Vec<String> {
        self.changed_since(dataset.pinned_service()).into_iter().collect()
    }
}

/// Returns a service's current definitions, once its views are active, and their revision. Before cluster version 3 there is none.
pub fn pin<'a>(
    context: &'a Context,
    caller: &'a Caller,
    service: &'a str,
) -> BoxFuture<'a, Result<(ServiceRevision, Option<u64>), Failure>> {
    Box::pin(async move {
        let current = ServiceRef::current(service);
        let is_installing =
            |it: Cow<'_, ServiceRevision>| it.views.values().any(|view| view.phase == Phase::Installing);
        // This repeats only if the definitions change meanwhile, and ends at the caller's deadline.
        loop {
            let is_ready = |catalog: &ControlState| !catalog.definitions(current).is_ok_and(is_installing);
            let catalog = context.control.wait_for(is_ready, caller.deadline).await?;
            let definitions = catalog
                .definitions(current)
                .map_err(|failure| context.control.adjust_not_found(failure))?;
            let number = catalog.current_revision(service);
            if number.is_some() || catalog.version().lacks(ClusterFeature::Revisions) {
                return Ok((definitions.into_owned(), number));
            }
            // A separate caller keeps the request IDs of a retry the same, whether or not it has to pin.
            let internal = &Caller::internal("revisions").with_deadline(caller.deadline);
            let command = Command::Lifecycle(LifecycleCommand::Pin(service.to_owned()));
            let applied = context
                .groups
                .propose_unique(internal, GroupId::CONTROL, command)
                .await?;
            wait_for_propagation(context, internal, |catalog| {
                catalog.index >= applied.position.index
            })
            .await?;
        }
    })
}
