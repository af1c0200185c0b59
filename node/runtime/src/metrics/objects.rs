//! Finds the object that a series describes, so that a scrape can omit those that its caller may not see.

use covey_state::access::ObjectKind;
use prometheus::proto::MetricFamily;

use super::activity::label;

/// The labels that name an object, with the kind whose permissions cover it. The first one that a series has is its subject.
const OBJECT_LABELS: [(&str, ObjectKind); 6] = [
    ("deployment", ObjectKind::Deployment),
    ("view", ObjectKind::View),
    ("source", ObjectKind::View),
    ("pipeline", ObjectKind::Pipeline),
    ("model", ObjectKind::Model),
    ("namespace", ObjectKind::Namespace),
];
/// The prefix of Triton's metrics, whose label `model` is a deployment.
const TRITON_PREFIX: &str = "nv_";

/// Removes the series of objects that are not listed, and the families that are then empty.
pub(super) fn retain_listed(families: &mut Vec<MetricFamily>, is_listed: impl Fn(ObjectKind, &str) -> bool) {
    families.retain_mut(|family| {
        let is_triton = family.name().starts_with(TRITON_PREFIX);
        family.mut_metric().retain(|series| {
            let mut objects = OBJECT_LABELS
                .iter()
                .map(|(name, kind)| (*kind, label(series, name)));
            match objects.find(|(_, name)| !name.is_empty()) {
                Some((ObjectKind::Model, name)) if is_triton => is_listed(ObjectKind::Deployment, name),
                Some((kind, name)) => is_listed(kind, name),
                None => true,
            }
        });
        !family.get_metric().is_empty()
    });
}
