//! Warns about declared features in a cluster that cannot pin their definitions yet.

use covey_state::ClusterFeature;

use super::{Audit, SERVICE, VIEW, ineffective};

impl Audit {
    /// Reports the first view or service of the request, because the cause is the same for all.
    pub(super) fn check_revisions(&mut self) {
        let version = self.context.control.current().version();
        if version.supports(ClusterFeature::Revisions) {
            return;
        }
        let mut declared = self.scope.iter().flatten();
        let first = declared.find(|(kind, _)| kind == VIEW || kind == SERVICE);
        let Some((kind, name)) = first.cloned() else {
            return;
        };
        let warning = ineffective(
            "features",
            "below cluster version 3, an edit changes the inputs of deployed models, and rows that are pushed again to fill a new \
             column count twice in windows",
            "run `covey upgrade finalize` before editing features",
        );
        self.record(&kind, &name, Ok(vec![warning]));
    }
}
