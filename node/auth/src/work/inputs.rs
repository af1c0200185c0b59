//! Decides who may choose the inputs and the code of a retraining pipeline.
//!
//! What a dataset name or a program will read is unknown at the time of a change: a build may be running, or its service may change
//! next. Such a choice therefore needs every PII column that the pipeline could read.

use covey_runtime::control::ControlState;
use covey_state::access::project::project_of;
use covey_state::governance::graph::Dependent as _;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::DatasetSpec;
use covey_state::jobs::pipeline::Pipeline;

use super::columns::{Clearance, Columns};

/// The PII columns of an object's project and of the views shared with it, as far as `clearance` allows them.
pub(super) fn reachable(control: &ControlState, object: &str, clearance: &Clearance) -> Columns {
    let mut columns = Columns::new();
    let lineage = control.lineage();
    for (name, view) in &control.views {
        if control.check_shared(object, [name]).is_ok() {
            for column in &view.stored().columns {
                columns.extend(lineage.pii_sources(Owner::View(name), column.last_name()));
            }
        }
    }
    for service in control.services.values() {
        if project_of(&service.name) == project_of(object) {
            for feature in &service.request {
                columns.extend(lineage.request_sources(&service.name, &feature.name));
            }
        }
    }
    columns.retain(|column| clearance.allows(control, column));
    columns
}

/// Whether a build of `after` keeps the service, spine and label of a pipeline's dataset.
pub(super) fn keeps_sources(before: Option<&DatasetSpec>, after: &DatasetSpec) -> bool {
    before.is_some_and(|it| it.edges() == after.edges() && it.label == after.label)
}

/// Whether `after` has another dataset than `before`, or uses a feature that `before` ignores.
pub(super) fn widens(before: &Pipeline, after: &Pipeline) -> bool {
    let mut excluded = before.exclude.iter();
    before.dataset != after.dataset || excluded.any(|name| ignores(before, name) && !ignores(after, name))
}

/// Whether `after` runs code that `before` does not.
pub(super) fn has_new_code(before: Option<&Pipeline>, after: &Pipeline) -> bool {
    let Some(new) = after.run.as_deref() else {
        return false;
    };
    before.and_then(|it| it.run.as_deref()).is_none_or(|old| {
        (&old.command, &old.image, &old.environment, &old.files)
            != (&new.command, &new.image, &new.environment, &new.files)
    })
}

/// Whether a pipeline excludes a feature, and no parameter names it.
pub(super) fn ignores(pipeline: &Pipeline, feature: &str) -> bool {
    pipeline.exclude.iter().any(|it| it == feature)
        && pipeline.text_parameters.values().all(|it| it != feature)
}
