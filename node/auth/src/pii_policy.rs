//! PII policy: the only place that decides whether a caller may see a column marked `pii`.
//!
//! Every response that can contain stored values is checked here; `proto/src/access/pii.rs` lists those RPCs.
//! Invariant: while authentication is on, reading such a column requires permission and is audited.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use covey_runtime::control::ControlState;
use covey_state::RequestId;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::component;

use super::{Authorizer, Requester};

/// Separates role, view and feature in a name.
const SEPARATOR: &str = "__";

/// Decides which PII columns a request may read.
pub struct PiiPolicy(Option<RequestScope>);

struct RequestScope {
    /// `None` if the readers are unknown.
    sender: Option<Sender>,
    control: Arc<ControlState>,
    /// Caches whether each column is hidden, so that it is authorized and audited once per request.
    decisions: Mutex<BTreeMap<String, bool>>,
}

struct Sender {
    authorizer: Authorizer,
    requester: Requester,
    request: RequestId,
}

impl PiiPolicy {
    /// A policy that hides nothing, for nodes and for any caller while authentication is off.
    pub const fn unrestricted() -> Self {
        Self(None)
    }

    /// A policy that hides every PII column, for text whose readers are unknown, such as a notification.
    pub fn for_unknown_readers(control: Arc<ControlState>) -> Self {
        Self(Some(RequestScope {
            sender: None,
            control,
            decisions: Mutex::default(),
        }))
    }

    /// The policy for the sender of a request.
    pub fn for_request(authorizer: &Authorizer, requester: &Requester, request: u128) -> Self {
        let scope = || RequestScope {
            sender: Some(Sender {
                authorizer: authorizer.clone(),
                requester: requester.clone(),
                request: RequestId::Unique(request, 0),
            }),
            control: authorizer.control_state(),
            decisions: Mutex::default(),
        };
        Self(requester.is_authenticated().then(scope))
    }

    /// Whether the policy hides nothing, regardless of `pii` marks.
    pub const fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the caller may request predictions from a deployment. Predictions name the model's classes.
    pub fn allows_predictions(&self, deployment: &str) -> bool {
        self.0.as_ref().is_none_or(|scope| {
            let deployment = Object::named(ObjectKind::Deployment, deployment);
            let rules = &scope.control.access.rules;
            scope.sender.as_ref().is_some_and(|sender| {
                rules
                    .decide(&sender.requester.principal, Action::Predict, &deployment)
                    .is_allowed()
            })
        })
    }

    /// Whether a feature is hidden, by its name in feature vectors. A transformation is hidden if any past or present input is.
    /// So is a deployment's output, by its name in the prediction log.
    pub fn hides(&self, feature: &str) -> bool {
        if let Some((_, mut sources)) = covey_state::outputs::parse_logged_name(feature) {
            return sources.any(|source| self.hides(source));
        }
        // The components of a vector are as sensitive as the vector.
        let feature = component::feature(feature);
        self.hides_stored(feature)
            || self
                .origins(feature)
                .iter()
                .any(|origin| self.hides_stored(origin))
    }

    /// The past and present inputs that can cause a transformation to be hidden. Uses the latest catalog, because the request may
    /// have read with a newer one than its own copy.
    pub fn origins(&self, feature: &str) -> Vec<String> {
        let feature = component::feature(feature);
        let scope = self.0.as_ref().filter(|_| !feature.contains(SEPARATOR));
        let found = scope.and_then(|scope| scope.latest_control().derived.get(feature).cloned());
        found.unwrap_or_default()
    }

    /// Whether `view__feature` or `role__view__feature` is hidden.
    fn hides_stored(&self, feature: &str) -> bool {
        if self.is_unrestricted() {
            return false;
        }
        let without_role = splits(feature).map(|(_, feature)| feature);
        let names = [feature].into_iter().chain(without_role);
        names
            .flat_map(splits)
            .any(|(view, feature)| self.hides_in_view(view, feature))
    }

    /// Whether a current or former column or aggregate of a view is hidden.
    pub fn hides_in_view(&self, view: &str, feature: &str) -> bool {
        let feature = component::feature(feature);
        let Some(scope) = &self.0 else { return false };
        let deleted = scope
            .control
            .deleted_views
            .iter()
            .filter(|it| it.definition.name == view);
        let mut columns = deleted
            .chain(scope.control.views.get(view))
            .flat_map(|it| it.pii_columns(feature));
        columns.any(|column| scope.is_hidden(format!("{view}__{column}")))
    }

    /// Whether the raw content of a view's dead letters is hidden. It may hold any column, and fields that the view does not have,
    /// so it needs permission on `column/VIEW__*`, also for the other views of its stream.
    pub fn hides_raw_rows(&self, view: &str) -> bool {
        let scope = self.0.as_ref();
        scope.is_some_and(|scope| {
            let views = &scope.control.views;
            let stream = views.get(view).and_then(|view| view.definition.stream.as_deref());
            let members = stream
                .into_iter()
                .flat_map(|stream| covey_state::stream::members(views.values(), stream));
            let mut names = members
                .map(|member| member.definition.name.as_str())
                .chain([view]);
            names.any(|view| scope.is_hidden(format!("{view}__*")))
        })
    }
}

impl RequestScope {
    fn latest_control(&self) -> Arc<ControlState> {
        match &self.sender {
            Some(sender) => sender.authorizer.control_state(),
            None => Arc::clone(&self.control),
        }
    }

    fn is_hidden(&self, column: String) -> bool {
        let Some(sender) = &self.sender else { return true };
        let mut decisions = self.decisions.lock().unwrap_or_else(PoisonError::into_inner);
        let hidden = decisions.entry(column).or_insert_with_key(|column| {
            let column = Object::named(ObjectKind::Column, column);
            let rules = &self.control.access.rules;
            let is_allowed = rules
                .decide(&sender.requester.principal, Action::Read, &column)
                .is_allowed();
            if is_allowed {
                sender
                    .authorizer
                    .audit_read(&sender.requester, column, sender.request.clone());
            }
            !is_allowed
        });
        *hidden
    }
}

/// All ways to split a name at the separator. The first part may end with an underscore, so separators may overlap.
fn splits(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let underscores = name.match_indices('_');
    underscores.filter_map(|(at, _)| Some((&name[..at], name[at..].strip_prefix(SEPARATOR)?)))
}
