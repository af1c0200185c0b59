//! Columns and join keys that a derived view looks up in another view, as of each event's time. Since cluster version 5.
//!
//! For example, a view of a stream of orders has the join key `department`, which it takes from the row of `products` for the order's
//! `item`. The node that first derives an order looks the value up, and the stream [keeps it](crate::catalog::joined_values).

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::catalog::{FeatureView, InstalledView};

/// A column or join key whose value comes from another view.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct JoinedColumn {
    #[n(0)]
    pub name: String,
    /// The other view, and its column.
    #[n(1)]
    pub view: String,
    #[n(2)]
    pub column: String,
    /// Maps all join keys of the other view to columns or join keys of this one.
    #[n(3)]
    pub keys: BTreeMap<String, String>,
    /// See [`InstalledView::within`].
    #[n(4)]
    pub tolerance_micros: Option<i64>,
}

impl FeatureView {
    /// The lookup of a column or join key, if it is joined.
    pub fn join(&self, name: &str) -> Option<&JoinedColumn> {
        self.joined.iter().find(|it| it.name == name)
    }

    /// Whether a column or join key is computed or joined, rather than taken from the stream.
    pub fn derives(&self, name: &str) -> bool {
        self.computation(name).is_some() || self.join(name).is_some()
    }
}

impl InstalledView {
    /// The view for a read that ignores the rows which are older than a tolerance, as with a shorter TTL.
    #[must_use]
    pub fn within(&self, tolerance_micros: i64) -> Self {
        let mut view = self.clone();
        let ttl = view.definition.ttl_micros.unwrap_or(tolerance_micros);
        view.definition.ttl_micros = Some(ttl.min(tolerance_micros));
        view
    }

    /// The joined columns that a current or former feature exposes.
    pub fn exposed_joins(&self, feature: &str) -> Vec<&JoinedColumn> {
        let stored = self.stored();
        let former = self
            .storage
            .iter()
            .filter_map(|it| it.former_features.get(feature));
        let former = former.flatten().map(|position| &stored.columns[*position]);
        let columns = self.definition.exposed_columns(feature).chain(former);
        columns.filter_map(|column| stored.join(&column.name)).collect()
    }
}
