//! Stops stored definitions from reading a view after its share was revoked.
//!
//! Invariant: a revocation changes no dependent, so sharing the view again restores them all.

use covey_state::access::project::project_of;

use super::ControlState;
use crate::error::Failure;
use crate::service_plan::ServicePlan;

/// Part of every denial that is due to a revoked share.
pub const SHARE_REVOKED: &str = "the share was revoked";

impl ControlState {
    /// Denies the object with the stored name `reader` the views that its project neither owns nor receives.
    pub fn check_shared<S: AsRef<str>>(
        &self,
        reader: &str,
        views: impl IntoIterator<Item = S>,
    ) -> Result<(), Failure> {
        let project = project_of(reader);
        for view in views {
            let view = view.as_ref();
            if !self.access.rules.is_view_available(view, project) {
                // No kind precedes the names, so they are not concealed: the reader's own definition has them.
                let reason = format!(
                    "`{reader}` reads `{view}`, which is no longer shared with `{project}`: {SHARE_REVOKED}. \
                     Remove that dependency, or have `{}` share the view again",
                    project_of(view)
                );
                return Err(Failure::Denied { reason });
            }
        }
        Ok(())
    }

    /// Like [`Self::check_shared`], for the views in the plan of a declared service.
    pub fn check_plan_shared(&self, plan: &ServicePlan) -> Result<(), Failure> {
        let views = plan.views.iter().map(|read| &read.view.definition.name);
        self.check_shared(&plan.service.name, views)
    }
}
