//! Keeps the PII of a derived view masked in a copy without its stream.
//!
//! A computed column and a generated ID inherit the marks of their inputs. The copy has only their stored values, so they need marks of
//! their own.

use covey_proto::v1;
use covey_state::catalog::FeatureView;
use covey_state::governance::lineage::{Catalog, Owner};

/// Removes the expressions from `copy`, and marks its columns. Returns the windows that it had to remove too.
///
/// A mark does not mask a count or a time since an event, although whether a computed value is null can depend on its inputs.
pub(super) fn detach(
    copy: &mut v1::FeatureView,
    original: &FeatureView,
    lineage: Catalog<'_>,
) -> Vec<String> {
    let is_personal = |feature: &str| {
        !lineage
            .pii_sources(Owner::View(&original.name), feature)
            .is_empty()
    };
    let mut marked = original.clone();
    marked.computed.clear();
    copy.computed.clear();
    marked.joined.clear();
    copy.joined.clear();
    for (column, copied) in marked.columns.iter_mut().zip(&mut copy.columns) {
        column.pii |= is_personal(&column.name);
        copied.pii = column.pii;
    }
    let mut removed = Vec::new();
    let aggregates = std::mem::take(&mut copy.aggregates);
    for (aggregate, window) in aggregates.into_iter().zip(&marked.aggregates) {
        let name = window.name();
        if is_personal(&name) && marked.pii_columns(&name).next().is_none() {
            removed.push(name);
        } else {
            copy.aggregates.push(aggregate);
        }
    }
    removed
}
