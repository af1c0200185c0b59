//! PII policy: the only place that decides whether a caller may see a column marked `pii`.
//!
//! Every response that can contain stored values is checked here; those RPCs have the option `pii`. A column is traced to its
//! sources by [`covey_state::governance::lineage`], and each source needs its own permission.
//! Invariant: while authentication is on, reading such a column requires permission and is audited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::RequestId;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::FeatureView;
use covey_state::governance::lineage::{Catalog, Owner, PiiColumn, Provenance};
use parking_lot::Mutex;

use super::{Authorizer, Requester};

/// Decides which PII columns a request may read.
pub struct PiiPolicy(Option<RequestScope>);

struct RequestScope {
    /// `None` if the readers are unknown.
    sender: Option<Sender>,
    control: Arc<ControlState>,
    /// The catalog at the first trace. The request may have read with a newer one than `control`.
    latest: OnceLock<Arc<ControlState>>,
    logs: LogCache,
    /// Caches whether each column is hidden, so that it is authorized and audited once per request.
    decisions: Mutex<BTreeMap<String, bool>>,
}

/// A deployment, and the model that a record of its log refers to.
pub(super) type LogKey = (String, Option<String>);

/// Caches the provenance of prediction logs, so that a list reads that of each once.
#[derive(Default)]
pub(super) struct LogCache(Mutex<BTreeMap<LogKey, Arc<Provenance>>>);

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
        Self(Some(RequestScope::new(None, control)))
    }

    /// The denial of a change that would expose a hidden column. It is audited under the changed object.
    pub fn deny_change(&self, kind: ObjectKind, name: &str, reason: String) -> Failure {
        if let Some(sender) = self.0.as_ref().and_then(|scope| scope.sender.as_ref()) {
            let buffer = sender.authorizer.audit_buffer();
            let permission = (Action::Alter, Object::named(kind, name));
            buffer.record_denial(&sender.requester, permission, sender.request.clone());
        }
        Failure::Denied { reason }
    }

    /// The policy for the sender of a request.
    pub fn for_request(authorizer: &Authorizer, requester: &Requester, request: u128) -> Self {
        let scope = || {
            let sender = Sender {
                authorizer: authorizer.clone(),
                requester: requester.clone(),
                request: RequestId::Unique(request, 0),
            };
            RequestScope::new(Some(sender), authorizer.control_state())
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

    /// Whether the policy is restricted and anything is marked `pii`. If not, lineage need not be read.
    pub fn can_hide(&self) -> bool {
        let scope = self.0.as_ref();
        scope.is_some_and(|scope| scope.latest().has_pii())
    }

    /// Whether a column is hidden, because the caller may not read one of the PII columns that it comes from.
    pub fn hides(&self, owner: Owner<'_>, column: &str) -> bool {
        let scope = self.0.as_ref();
        scope.is_some_and(|scope| scope.hides_any(&scope.catalog().pii_sources(owner, column)))
    }

    /// Whether the caller may not read one of these PII columns.
    pub(super) fn hides_any(&self, sources: &BTreeSet<PiiColumn>) -> bool {
        self.0.as_ref().is_some_and(|scope| scope.hides_any(sources))
    }

    /// The positions of the hidden features in the response to a read with this plan.
    pub fn hidden_features(&self, plan: &Arc<ServicePlan>) -> Vec<usize> {
        let Some(scope) = &self.0 else {
            return Vec::new();
        };
        let features = scope.latest().pii_features(plan);
        let hidden = features.iter().filter(|(_, sources)| scope.hides_any(sources));
        hidden.map(|(position, _)| *position).collect()
    }

    /// Whether a current or former column or aggregate of a view is hidden.
    pub fn hides_in_view(&self, view: &str, feature: &str) -> bool {
        self.hides(Owner::View(view), feature)
    }

    /// Like [`Self::hides_in_view`], for a request that returns no value of the column. Nothing is audited.
    pub fn would_hide_in_view(&self, view: &str, feature: &str) -> bool {
        self.0.as_ref().is_some_and(|scope| {
            let sources = scope.catalog().pii_sources(Owner::View(view), feature);
            let mut columns = sources
                .iter()
                .map(|it| Object::named(ObjectKind::Column, it.to_string()));
            columns.any(|column| !scope.may_read(&column))
        })
    }

    /// Whether the IDs of an object's events are hidden, because they are generated from a hidden column.
    pub fn hides_event_ids(&self, provenance: &Provenance) -> bool {
        let scope = self.0.as_ref();
        scope.is_some_and(|scope| scope.hides_any(&scope.catalog().event_id_sources(provenance)))
    }

    /// Whether a view's column is computed or joined, or is a generated key of its stream. It inherits the marks of its inputs, and needs none of
    /// its own.
    pub fn inherits_marks(&self, view: &FeatureView, column: &str) -> bool {
        let scope = self.0.as_ref();
        scope.is_some_and(|scope| {
            let catalog = scope.catalog();
            let stored = catalog.views.get(&view.name);
            if view.derives(column) {
                let own =
                    stored.and_then(|it| it.stored().columns.iter().rfind(|it| it.last_name() == column));
                return own.is_none_or(|it| !it.pii);
            }
            let keeps_marks = stored
                .is_none_or(|it| it.definition.stream == view.stream && it.pii_columns(column).is_empty());
            keeps_marks && catalog.is_generated_key(view, column)
        })
    }

    /// Whether the stored values of a request feature are hidden by its service's own mark.
    pub fn hides_request(&self, service: &str, feature: &str) -> bool {
        let scope = self.0.as_ref();
        scope.is_some_and(|scope| scope.hides_any(&scope.catalog().request_sources(service, feature)))
    }

    /// A hidden column that an object's labels come from.
    pub fn hidden_label(&self, provenance: &Provenance) -> Option<String> {
        let scope = self.0.as_ref()?;
        let mut sources = scope.catalog().label_sources(provenance).into_iter();
        sources
            .find(|it| scope.is_hidden(it.to_string()))
            .map(|it| it.column)
    }

    /// Whether a feature of this name would be hidden in a response of any service. Nothing is audited.
    pub fn could_hide(&self, feature: &str) -> bool {
        self.0.as_ref().is_some_and(|scope| {
            let sources = scope
                .catalog()
                .pii_sources(Owner::Response(&Provenance::unknown()), feature);
            sources
                .iter()
                .any(|it| !scope.may_read(&Object::named(ObjectKind::Column, it.to_string())))
        })
    }

    /// The request features of an object's services; none if the policy is unrestricted.
    pub(super) fn request_features(&self, provenance: &Provenance) -> Vec<String> {
        let names = self
            .0
            .iter()
            .flat_map(|scope| scope.catalog().request_features(provenance));
        names.map(str::to_owned).collect()
    }

    /// The provenance of the prediction logs that the request has needed so far.
    pub(super) fn log_cache(&self) -> Option<&LogCache> {
        self.0.as_ref().map(|scope| &scope.logs)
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
                .flat_map(|stream| covey_state::catalog::stream::members(views.values(), stream));
            let mut names = members
                .map(|member| member.definition.name.as_str())
                .chain([view]);
            names.any(|view| scope.is_hidden(format!("{view}__*")))
        })
    }
}

impl RequestScope {
    fn new(sender: Option<Sender>, control: Arc<ControlState>) -> Self {
        Self {
            sender,
            control,
            latest: OnceLock::new(),
            decisions: Mutex::default(),
            logs: LogCache::default(),
        }
    }

    fn catalog(&self) -> Catalog<'_> {
        self.latest().lineage()
    }

    fn latest(&self) -> &Arc<ControlState> {
        let latest = || match &self.sender {
            Some(sender) => sender.authorizer.control_state(),
            None => Arc::clone(&self.control),
        };
        self.latest.get_or_init(latest)
    }

    fn hides_any(&self, sources: &BTreeSet<PiiColumn>) -> bool {
        sources.iter().any(|source| self.is_hidden(source.to_string()))
    }

    fn may_read(&self, column: &Object) -> bool {
        let rules = &self.control.access.rules;
        let sender = self.sender.as_ref();
        sender.is_some_and(|it| {
            rules
                .decide(&it.requester.principal, Action::Read, column)
                .is_allowed()
        })
    }

    fn is_hidden(&self, column: String) -> bool {
        let Some(sender) = &self.sender else { return true };
        let mut decisions = self.decisions.lock();
        let hidden = decisions.entry(column).or_insert_with_key(|column| {
            let column = Object::named(ObjectKind::Column, column);
            let is_allowed = self.may_read(&column);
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

impl LogCache {
    pub(super) fn get(&self, key: &LogKey) -> Option<Arc<Provenance>> {
        self.0.lock().get(key).cloned()
    }

    pub(super) fn insert(&self, key: LogKey, provenance: Arc<Provenance>) {
        self.0.lock().insert(key, provenance);
    }
}
