//! PII policy: the only place that decides whether a caller may see a column marked `pii`.
//!
//! Every response that can contain stored values is checked here; `proto/src/access/personal.rs` lists those RPCs.
//! Invariant: while authentication is on, reading such a column requires permission and is audited.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use covey_runtime::control::ControlState;
use covey_state::RequestId;
use covey_state::access::{Action, Object, ObjectKind};

use super::{Door, Visitor};

/// Separates role, view and feature in a name.
const GAP: &str = "__";

/// Decides which PII columns a request may read.
pub struct Sight(Option<Asking>);

struct Asking {
    door: Door,
    visitor: Visitor,
    request: RequestId,
    copy: Arc<ControlState>,
    /// Caches whether each column is hidden, so that it is authorized and audited once per request.
    judged: Mutex<BTreeMap<String, bool>>,
}

impl Sight {
    /// A policy that hides nothing, for nodes and for any caller while authentication is off.
    pub const fn full() -> Self {
        Self(None)
    }

    /// The policy for the sender of a request.
    pub fn of(door: &Door, visitor: &Visitor, request: u128) -> Self {
        let asking = || Asking {
            door: door.clone(),
            visitor: visitor.clone(),
            request: RequestId::Unique(request, 0),
            copy: door.rules(),
            judged: Mutex::default(),
        };
        Self(visitor.is_proved().then(asking))
    }

    /// Whether the policy hides nothing, regardless of `pii` marks.
    pub const fn is_full(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the caller may request predictions from a deployment. Predictions name the model's classes.
    pub fn sees_predictions(&self, deployment: &str) -> bool {
        self.0.as_ref().is_none_or(|asking| {
            let deployment = Object::named(ObjectKind::Deployment, deployment);
            let rules = &asking.copy.access.rules;
            rules
                .decide(&asking.visitor.principal, Action::Predict, &deployment)
                .is_allowed()
        })
    }

    /// Whether a feature is hidden, by its name in feature vectors. A transformation is hidden if any past or present input is.
    pub fn hides(&self, feature: &str) -> bool {
        self.hides_stored(feature)
            || self
                .origins(feature)
                .iter()
                .any(|origin| self.hides_stored(origin))
    }

    /// The past and present inputs that can cause a transformation to be hidden. Uses the latest catalog, because the request may
    /// have read with a newer one than its own copy.
    pub fn origins(&self, feature: &str) -> Vec<String> {
        let asking = self.0.as_ref().filter(|_| !feature.contains(GAP));
        let found = asking.and_then(|asking| asking.door.rules().derived.get(feature).cloned());
        found.unwrap_or_default()
    }

    /// Whether `view__feature` or `role__view__feature` is hidden.
    fn hides_stored(&self, feature: &str) -> bool {
        if self.is_full() {
            return false;
        }
        let without_role = splits(feature).map(|(_, feature)| feature);
        let names = [feature].into_iter().chain(without_role);
        names
            .flat_map(splits)
            .any(|(view, feature)| self.hides_of(view, feature))
    }

    /// Whether a column or an aggregate of a view is hidden.
    pub fn hides_of(&self, view: &str, feature: &str) -> bool {
        let Some(asking) = &self.0 else { return false };
        let Some(view) = asking.copy.views.get(view) else {
            return false;
        };
        let mut columns = view.definition.personal_columns(feature);
        columns.any(|column| asking.is_hidden(format!("{}__{}", view.definition.name, column.name)))
    }
}

impl Asking {
    fn is_hidden(&self, column: String) -> bool {
        let mut judged = self.judged.lock().unwrap_or_else(PoisonError::into_inner);
        let hidden = judged.entry(column).or_insert_with_key(|column| {
            let column = Object::named(ObjectKind::Column, column);
            let rules = &self.copy.access.rules;
            let sees = rules
                .decide(&self.visitor.principal, Action::Read, &column)
                .is_allowed();
            if sees {
                self.door.was_shown(&self.visitor, column, self.request.clone());
            }
            !sees
        });
        *hidden
    }
}

/// All ways to split a name at the separator. The first part may end with an underscore, so separators may overlap.
fn splits(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let places = name.match_indices('_');
    places.filter_map(|(at, _)| Some((&name[..at], name[at..].strip_prefix(GAP)?)))
}
