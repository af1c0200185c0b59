//! Reuses the statuses of pipelines and deployments, whose checks read datasets and model versions from the data groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use tokio::time::Instant;

use super::{OwnerStatus, Work, statuses};

/// The longest time for which a new dataset version or an alias move goes unnoticed.
const AGE_MAX: Duration = Duration::from_secs(120);

/// The statuses since the last change of access rules, tokens or definitions.
#[derive(Debug, Default)]
pub(crate) struct StatusCache {
    inputs: Option<Inputs>,
    by_subject: BTreeMap<String, OwnerStatus>,
}

/// What the statuses were derived from.
#[derive(Debug)]
struct Inputs {
    catalog: Arc<ControlState>,
    /// A token expires without a change to the catalog.
    expired_tokens: usize,
    at: Instant,
}

impl StatusCache {
    /// Discards outdated statuses. Call it before reading the objects, so that a concurrent change is noticed the next time.
    pub(crate) fn refresh(&mut self, context: &Context) {
        let catalog = context.control.current();
        let now = context.clock.now();
        let tokens = catalog.access.tokens.values();
        let expired_tokens = tokens.filter(|it| it.spec.expires_at <= now).count();
        let is_current = self.inputs.as_ref().is_some_and(|it| {
            it.at.elapsed() < AGE_MAX
                && it.expired_tokens == expired_tokens
                && is_unchanged(&it.catalog, &catalog)
        });
        if !is_current {
            self.by_subject.clear();
            self.inputs = Some(Inputs {
                catalog,
                expired_tokens,
                at: Instant::now(),
            });
        }
    }

    /// Each object with its status.
    pub(crate) async fn check(
        &mut self,
        context: &Context,
        caller: &Caller,
        all: Vec<Work>,
    ) -> Vec<(Work, OwnerStatus)> {
        let mut found = Vec::new();
        let mut missing = Vec::new();
        for work in all {
            match self.by_subject.get(&work.subject()) {
                Some(status) => found.push((work, status.clone())),
                None => missing.push(work),
            }
        }
        let checked = statuses(context, caller, &missing).await;
        for (work, status) in missing.into_iter().zip(checked) {
            if status != OwnerStatus::Unknown && matches!(work, Work::Pipeline(_) | Work::Deployment(_)) {
                self.by_subject.insert(work.subject(), status.clone());
            }
            found.push((work, status));
        }
        found
    }
}

fn is_unchanged(before: &ControlState, after: &ControlState) -> bool {
    std::ptr::eq(before, after)
        || (before.access == after.access
            && before.views == after.views
            && before.services == after.services
            && before.pipelines == after.pipelines
            && before.deployments == after.deployments)
}
