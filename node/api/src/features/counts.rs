//! Authorizes the aggregates that count a PII column. They are not masked, so defining one publishes it.

use covey_auth::PiiPolicy;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::catalog::FeatureView;
use covey_state::catalog::window::{Aggregate, Function};

/// Rejects a new unmasked aggregate that depends on values which are hidden from the caller, in its view or in that view's stream.
pub(super) fn check(
    control: &ControlState,
    views: &[FeatureView],
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    for view in views {
        let stored = control.views.get(&view.name).map(|it| &it.definition);
        let stored = stored.filter(|it| view.stream.is_none() || it.stream == view.stream);
        for aggregate in view.aggregates.iter().filter(|it| is_revealing(view, it)) {
            if stored.is_some_and(|it| it.aggregates.contains(aggregate)) {
                continue;
            }
            let column = &aggregate.column;
            let mut sources = control.views.values().map(|it| &it.definition);
            let hidden = sources.find(|it| {
                let has_same_stream = view.stream.is_some() && it.stream == view.stream;
                (it.name == view.name || has_same_stream) && pii_policy.hides_in_view(&it.name, column)
            });
            if let Some(source) = hidden {
                let reason = format!(
                    "aggregate `{}` is not masked, and depends on the PII column `{column}`: only users who may read \
                     column/{}__{column} may define it",
                    aggregate.name(),
                    source.name
                );
                return Err(pii_policy.deny_change(ObjectKind::View, &view.name, reason));
            }
        }
    }
    Ok(())
}

/// Whether an aggregate shows which values of its column are equal or null, without being masked like them.
fn is_revealing(view: &FeatureView, aggregate: &Aggregate) -> bool {
    let mut columns = view.columns.iter();
    let is_nullable = columns.any(|it| it.name == aggregate.column && it.nullable);
    !aggregate.function.exposes_values()
        && (is_nullable || matches!(aggregate.function, Function::DistinctCount))
}
