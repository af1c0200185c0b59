//! Chained lookups: a view whose join key is a feature of another view is read in a later stage.
//!
//! Invariant: the view that supplies a key precedes the view that uses it, both in the vector and in the stages.

use std::collections::BTreeSet;

use covey_state::catalog::is_lookup_key;
use covey_state::entity::JoinKey;
use covey_state::jobs::dataset::Spine;
use covey_state::registry::SignatureField;
use covey_state::{DataType, Value};

use super::{ServicePlan, ViewPlan};
use crate::error::Failure;

impl ViewPlan {
    /// The join keys that the caller supplies.
    pub fn request_keys(&self) -> impl Iterator<Item = &JoinKey> {
        let is_requested = |key: &&JoinKey| self.stage == 0 || !is_lookup_key(&key.name);
        let keys = self.keys.iter().enumerate();
        let supplied = keys.filter(|(position, _)| self.computed_key(*position).is_none());
        supplied.map(|(_, key)| key).filter(is_requested)
    }

    /// The request columns that select its entity: its join keys, and the inputs of the computed ones.
    pub fn selectors(&self) -> impl Iterator<Item = &String> {
        self.request_keys().map(|key| &key.name).chain(self.key_inputs())
    }

    /// The join key in each value of a list feature, if it is read by an [element](Self::element) of one.
    pub fn listed_keys(&self, lists: &[Value]) -> Option<Vec<Value>> {
        let index = usize::try_from(self.element?).ok()?.checked_sub(1)?;
        let key = |value: &Value| match value {
            Value::List(list) => list.values().nth(index).unwrap_or(Value::Null),
            _ => Value::Null,
        };
        Some(lists.iter().map(key).collect())
    }

    /// The join keys that features of earlier stages supply.
    pub fn lookup_keys(&self) -> impl Iterator<Item = &JoinKey> {
        self.keys.iter().filter(|key| is_lookup_key(&key.name))
    }
}

impl ServicePlan {
    /// The number of consecutive reads that a vector needs: 1 without chained lookups.
    pub fn stages(&self) -> usize {
        self.views.iter().map(|view| view.stage + 1).max().unwrap_or(1)
    }

    /// The views that are read in a stage.
    pub fn views_in(&self, stage: usize) -> impl Iterator<Item = &ViewPlan> {
        self.views.iter().filter(move |view| view.stage == stage)
    }

    /// The join keys that the caller supplies, once for each view that uses them.
    pub fn request_keys(&self) -> impl Iterator<Item = &JoinKey> {
        self.views.iter().flat_map(ViewPlan::request_keys)
    }

    /// The columns of a view spine that select the examples and their features: the time and the join keys. Masking cannot hide them.
    pub fn spine_selectors(&self, spine: &Spine) -> Vec<String> {
        let Spine::View { timestamp, .. } = spine else {
            return Vec::new();
        };
        let keys = self.views.iter().flat_map(ViewPlan::selectors);
        timestamp.iter().chain(keys).cloned().collect()
    }

    /// The stage of a view with these join keys, which follows the views in the plan.
    pub(super) fn stage_after(&self, keys: &[JoinKey], element: Option<u32>) -> Result<usize, Failure> {
        let mut stage = 0;
        for JoinKey { name, data_type } in keys.iter().filter(|key| is_lookup_key(&key.name)) {
            let supplied = |found: DataType| if element.is_some() { found.element() } else { Some(found) };
            let position = self
                .position(name)
                .filter(|at| supplied(self.data_types[*at]) == Some(*data_type));
            let supplier = position.and_then(|at| {
                let has_feature =
                    |view: &&ViewPlan| (view.first..view.first + view.sources.len()).contains(&at);
                self.views.iter().find(has_feature)
            });
            let supplier = supplier.ok_or_else(|| {
                let reason = format!("lookup key `{name}` is not a {data_type} feature of an earlier view");
                Failure::invalid("service", reason)
            })?;
            stage = stage.max(supplier.stage + 1);
        }
        Ok(stage)
    }

    /// Adds the features that supply or determine the join keys of the model's inputs, and of the features that are already in `read`.
    pub(super) fn add_lookup_keys<'a>(&'a self, model: &[SignatureField], read: &mut BTreeSet<&'a String>) {
        for view in self.views.iter().rev() {
            if view.stage == 0 && view.computed_keys.is_empty() {
                continue;
            }
            let is_read =
                |name: &String| read.contains(name) || model.iter().any(|field| field.feature() == name);
            if self.names[view.first..][..view.sources.len()].iter().any(is_read) {
                read.extend(view.lookup_keys().map(|key| &key.name));
                read.extend(view.key_inputs());
            }
        }
    }
}
