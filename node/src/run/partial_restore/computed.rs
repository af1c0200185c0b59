//! Turns the computed columns of a derived view into ordinary ones, for a copy without its stream.

use covey_proto::v1;
use covey_state::catalog::FeatureView;

/// Removes the expressions from `copy`, which gets the stored values. Returns the windows that it had to remove too.
///
/// A computed column inherits the marks of its inputs, so it now needs its own. A mark does not mask a count or a time since an event,
/// although whether a computed value is null can depend on its inputs.
pub(super) fn detach(copy: &mut v1::FeatureView, original: &FeatureView) -> Vec<String> {
    copy.computed.clear();
    let is_personal =
        |name: &str| original.computation(name).is_some() && original.pii_columns(name).next().is_some();
    for column in &mut copy.columns {
        column.pii |= is_personal(&column.name);
    }
    let mut removed = Vec::new();
    for (aggregate, window) in std::mem::take(&mut copy.aggregates)
        .into_iter()
        .zip(&original.aggregates)
    {
        if is_personal(&window.column) && !window.function.exposes_values() {
            removed.push(window.name());
        } else {
            copy.aggregates.push(aggregate);
        }
    }
    removed
}
