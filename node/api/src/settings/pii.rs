//! Finds `pii` marks that do not protect their values, because the same values are also stored without one.

use covey_runtime::control::ControlState;
use covey_state::access::ObjectKind;
use covey_state::access::project::local_name;
use covey_state::catalog::stream::members;
use covey_state::catalog::{FeatureService, FeatureView};

use super::{Audit, Ineffective, ineffective};

/// A stream writes each field to all of its views that take it.
pub(super) fn check_view(audit: &Audit, catalog: &ControlState, view: &FeatureView) -> Vec<Ineffective> {
    let mut found = Vec::new();
    for other in fed_together(audit, catalog, view) {
        for column in other.columns.iter().filter(|column| !column.pii) {
            let mut fields = other
                .former_name(column)
                .into_iter()
                .chain([column.name.as_str()]);
            if let Some(field) = fields.find(|field| is_marked(view, field)) {
                let name = local_name(&other.name);
                found.push(ineffective(
                    "columns",
                    format!("`{field}` is PII, but its stream also writes it to view `{name}`, which does not mask it"),
                    format!("add `pii: true` to column `{}` of view `{name}`", column.name),
                ));
            }
        }
    }
    found
}

/// A prediction that records its event uses one field as a request feature, which is logged, and as a column.
pub(super) fn check_service(
    audit: &Audit,
    catalog: &ControlState,
    service: &FeatureService,
) -> Vec<Ineffective> {
    let selected = service.views.iter().filter_map(|it| catalog.views.get(&it.view));
    let views: Vec<&FeatureView> = selected
        .flat_map(|view| fed_together(audit, catalog, &view.definition))
        .collect();
    let mut found = Vec::new();
    for feature in service.request.iter().filter(|feature| !feature.pii) {
        if let Some(view) = views.iter().find(|view| is_marked(view, &feature.name)) {
            let name = &feature.name;
            let view = local_name(&view.name);
            found.push(ineffective(
                "request",
                format!("`{name}` is PII in view `{view}`, but prediction logs may keep the request feature unmasked"),
                format!("add `pii: true` to request feature `{name}`"),
            ));
        }
    }
    found
}

/// The views of a view's stream, or else the view itself, as far as the caller may describe them.
fn fed_together<'a>(audit: &Audit, catalog: &'a ControlState, view: &'a FeatureView) -> Vec<&'a FeatureView> {
    let mut views: Vec<&FeatureView> = match &view.stream {
        Some(stream) => members(catalog.views.values(), stream)
            .map(|it| &it.definition)
            .collect(),
        None => vec![view],
    };
    views.retain(|view| audit.may_describe(ObjectKind::View, &view.name));
    views
}

/// Whether a field of an event goes to a PII column.
fn is_marked(view: &FeatureView, field: &str) -> bool {
    let mut marked = view.columns.iter().filter(|column| column.pii);
    marked.any(|column| column.name == field || view.former_name(column) == Some(field))
}
