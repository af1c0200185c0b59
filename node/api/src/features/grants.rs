//! Authorizes changes of a column's `model_readers`, and limits who sees them.

use std::collections::BTreeSet;

use covey_auth::{PiiPolicy, Visibility};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::project::project_of;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::{Column, FeatureView};

/// Rejects views that change the grants of a column that the caller may not read.
pub(super) fn check(
    catalog: &ControlState,
    views: &[FeatureView],
    visibility: &Visibility,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    for view in views {
        let stored = catalog.views.get(&view.name).map(|it| &it.definition);
        for column in view.columns.iter().filter(|it| changes_grant(stored, view, it)) {
            let object = Object::named(ObjectKind::Column, format!("{}__{}", view.name, column.name));
            if !visibility.allows(Action::Read, &object) {
                let current: Vec<&str> = readers(stored, &column.name).into_iter().collect();
                let reason = format!(
                    "you may not read {object}, so you may not change its grant to models; it has `model_readers: [{}]`",
                    current.join(", ")
                );
                return Err(pii_policy.deny_change(ObjectKind::View, &view.name, reason));
            }
        }
    }
    Ok(())
}

/// Removes the other grantees from a view that is shared with the caller's project.
pub(super) fn conceal(view: &mut FeatureView, visibility: &Visibility) {
    let knows = |project: &str| visibility.knows(ObjectKind::Project, project);
    if view.has_grants() && !knows(project_of(&view.name)) {
        for column in &mut view.columns {
            column.model_readers.retain(|project| knows(project));
        }
    }
}

/// Whether a column gets other grantees, or a grant comes to cover other values through a rename or another stream.
fn changes_grant(stored: Option<&FeatureView>, view: &FeatureView, column: &Column) -> bool {
    let declared: BTreeSet<&str> = column.model_readers.iter().map(String::as_str).collect();
    let is_new = stored.is_none_or(|it| it.column_position(&column.name).is_none());
    let former = if is_new { column.renamed_from.as_deref() } else { None };
    declared != readers(stored, &column.name)
        || former.is_some_and(|name| !readers(stored, name).is_empty())
        || (!declared.is_empty() && stored.is_some_and(|it| it.stream != view.stream))
}

fn readers<'a>(view: Option<&'a FeatureView>, name: &str) -> BTreeSet<&'a str> {
    let columns = view.into_iter().flat_map(|view| &view.columns);
    let projects = columns
        .filter(|it| it.name == name)
        .flat_map(|it| &it.model_readers);
    projects.map(String::as_str).collect()
}
