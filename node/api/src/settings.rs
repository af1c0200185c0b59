//! Finds settings that were accepted but have no effect, for `covey apply`, `covey plan` and `covey doctor`.
//!
//! Invariants: a warning never rejects a definition, and reveals only objects that the caller may describe.

mod alert_rules;
mod deployments;
mod monitors;
mod pii;
mod readers;
mod revisions;
mod roles;
mod rules;
mod spelling;
mod training;

use std::collections::BTreeSet;
use std::time::Duration;

use covey_auth::Visibility;
use covey_http::admission::Guard;
use covey_proto::access::names::kind_of;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_state::Record;
use covey_state::access::{Action, Object, ObjectKind, Role};
use covey_state::monitoring::alerting::AlertRule;
use covey_state::registry::VersionId;
use tokio::time::{Instant, timeout_at};
use tonic::Request;

use crate::dry_run::DryRun;

/// How long one audit may wait for stored objects. An unavailable group must not delay the command.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of warnings per object.
const OBJECT_WARNINGS_MAX: usize = 20;

const ALERT_RULE: &str = "AlertRule";
const DEPLOYMENT: &str = "Deployment";
const MODEL: &str = "Model";
const MONITOR: &str = "Monitor";
const PIPELINE: &str = "Pipeline";
const ROLE: &str = "Role";
const SERVICE: &str = "FeatureService";
const SOURCE: &str = "Source";
const TRAINING: &str = "Training";
const VIEW: &str = "FeatureView";

/// One request's search for ineffective settings.
pub(crate) struct Audit {
    context: Context,
    caller: Caller,
    /// By the current rules, never by those of a dry run.
    visibility: Visibility,
    /// The kinds and names to check; `None` for all that the request lists.
    scope: Option<BTreeSet<(String, String)>>,
    report: v1::SettingsReport,
}

/// A setting without effect: its field as in YAML, the problem and the fix.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Ineffective {
    field: String,
    problem: String,
    fix: String,
}

type Checked = Result<Vec<Ineffective>, Failure>;

fn ineffective(field: &str, problem: impl Into<String>, fix: impl Into<String>) -> Ineffective {
    Ineffective {
        field: field.to_owned(),
        problem: problem.into(),
        fix: fix.into(),
    }
}

impl Audit {
    /// An audit with the permissions of the request's sender.
    pub(crate) fn new<T>(context: &Context, request: &Request<T>) -> Result<Self, Failure> {
        Ok(Self {
            context: context.clone(),
            caller: Caller::of(request),
            visibility: Guard::visibility(request.extensions())?,
            scope: None,
            report: v1::SettingsReport::default(),
        })
    }

    /// Checks the named objects, including jobs and model versions, which cannot be corrected later.
    pub(crate) async fn applied(mut self, mut objects: Vec<v1::AppliedObject>) -> v1::SettingsReport {
        for object in &mut objects {
            let scope = self.caller.scope();
            object.name = match kind_of(&object.kind) {
                Some(ObjectKind::Job) => scope.resolve_label(&object.name).into_owned(),
                Some(_) => scope.resolve(&object.name).into_owned(),
                None => continue,
            };
        }
        self.start(Some(
            objects
                .iter()
                .map(|it| (it.kind.clone(), it.name.clone()))
                .collect(),
        ));
        self.check_stored().await;
        self.check_revisions();
        for object in objects {
            let name = object.name.as_str();
            if object.kind == TRAINING && self.may_describe(ObjectKind::Job, name) {
                let found = self.in_time(training::check_job(&self, name)).await;
                self.record(TRAINING, name, found);
            } else if object.kind == MODEL
                && let Some(reference) = &object.reference
                && self.may_describe(ObjectKind::Model, name)
            {
                let version = VersionId {
                    model: object.name.clone(),
                    number: object.version,
                };
                let found = self
                    .in_time(training::check_reference(&self, &version, reference))
                    .await;
                self.record(MODEL, name, found);
            }
        }
        self.report
    }

    /// Checks the definitions of a dry run against the catalog that it would produce.
    pub(crate) async fn planned(mut self, run: &DryRun) -> v1::SettingsReport {
        let mut scope = BTreeSet::new();
        let mut rules = Vec::new();
        let mut declared = Vec::new();
        for record in run.edits.iter().flatten().filter_map(|edit| edit.after.as_ref()) {
            let (kind, name) = match record {
                Record::Deployment(it) => (DEPLOYMENT, &it.spec.name),
                Record::Monitor(it) => (MONITOR, &it.name),
                Record::View(it) => (VIEW, &it.definition.name),
                Record::Service(it) => (SERVICE, &it.name),
                Record::Pipeline(it) => (PIPELINE, &it.name),
                Record::AlertRule(it) => {
                    rules.push(it.rule.clone());
                    (ALERT_RULE, &it.rule.name)
                }
                Record::Role(it) => {
                    declared.push(Role::clone(it));
                    (ROLE, &it.name)
                }
                _ => continue,
            };
            scope.insert((kind.to_owned(), name.clone()));
        }
        self.start(Some(scope));
        self.check_catalog(&run.after, &rules, &declared).await;
        self.check_readers(run).await;
        self.check_revisions();
        self.report
    }

    /// Checks all objects, and returns the result as `covey doctor` findings. They are notices, because the objects work.
    pub(crate) async fn findings(mut self) -> Vec<v1::Finding> {
        self.start(None);
        self.check_stored().await;
        let finding = |subject: String, what: String, next: String| v1::Finding {
            severity: v1::Severity::Notice.into(),
            topic: "definitions".to_owned(),
            subject,
            what,
            next,
        };
        let warnings = self.report.warnings.into_iter().map(|it| {
            let subject = format!("{}/{}", it.kind, it.name);
            let what = format!("{}: {}", it.field, it.problem);
            finding(subject, what, it.fix)
        });
        let mut findings: Vec<v1::Finding> = warnings.collect();
        if self.report.incomplete {
            findings.push(finding(
                "cluster".to_owned(),
                "some definitions were not checked for settings without effect".to_owned(),
                "run `covey doctor` again when all groups are available".to_owned(),
            ));
        }
        findings
    }

    fn start(&mut self, scope: Option<BTreeSet<(String, String)>>) {
        self.scope = scope;
        self.caller = self.caller.clone().with_deadline(Instant::now() + AUDIT_TIMEOUT);
    }

    /// Checks the current catalog, and the definitions that are stored outside it.
    async fn check_stored(&mut self) {
        let mut rules = Vec::new();
        let mut declared = Vec::new();
        if self.covers_kind(ALERT_RULE) && self.may_describe_all(ObjectKind::Cluster) {
            let listed = self
                .in_time(covey_ops::alerts::rules(&self.context, &self.caller))
                .await;
            rules.extend(self.or_incomplete(listed).into_iter().map(|it| it.rule));
        }
        if self.covers_kind(ROLE) && self.may_describe_all(ObjectKind::Access) {
            let listed = self.in_time(covey_auth::roles(&self.context, &self.caller)).await;
            declared = self.or_incomplete(listed);
        }
        let catalog = self.context.control.current();
        self.check_catalog(&catalog, &rules, &declared).await;
        if self.covers_kind(SOURCE) {
            let listed = self
                .in_time(covey_ingest::sources::list(&self.context, &self.caller))
                .await;
            for source in self.or_incomplete(listed).into_iter().filter_map(|it| it.source) {
                if self.covers(SOURCE, &source.name) && self.visibility.describes_destination(&source.view) {
                    self.record(SOURCE, &source.name, Ok(check_source(&source)));
                }
            }
        }
    }

    async fn check_catalog(&mut self, catalog: &ControlState, rules: &[AlertRule], declared: &[Role]) {
        self.check_marks(catalog);
        for (name, pipeline) in &catalog.pipelines {
            if self.covers(PIPELINE, name) && self.may_describe(ObjectKind::Pipeline, name) {
                let found = self
                    .in_time(training::check_pipeline(self, catalog, pipeline))
                    .await;
                self.record(PIPELINE, name, found);
            }
        }
        let has_deployments = self.covers_kind(DEPLOYMENT);
        for (name, record) in &catalog.deployments {
            if has_deployments
                && self.covers(DEPLOYMENT, name)
                && self.may_describe(ObjectKind::Deployment, name)
            {
                let found = self.in_time(deployments::check(self, catalog, record)).await;
                self.record(DEPLOYMENT, name, found);
            }
        }
        for (name, monitor) in &catalog.monitors {
            if self.covers(MONITOR, name) && self.may_describe(ObjectKind::Deployment, &monitor.deployment) {
                let found = self.in_time(monitors::check(self, catalog, monitor)).await;
                self.record(MONITOR, name, found);
            }
        }
        let mut receivers = None;
        for rule in rules {
            if !self.covers(ALERT_RULE, &rule.name)
                || !crate::alerting::may_describe(&self.visibility, &rule.name)
            {
                continue;
            }
            // A warning suggests the names of other receivers.
            if receivers.is_none() && !rule.receivers.is_empty() && self.visibility.sees_cluster() {
                receivers = Some(covey_ops::alerts::receivers_by_node(&self.context, &self.caller).await);
            }
            if let Some(by_node) = &receivers {
                self.record(
                    ALERT_RULE,
                    &rule.name,
                    Ok(alert_rules::check_receivers(rule, by_node)),
                );
            }
            let found = self
                .in_time(alert_rules::check_condition(self, catalog, rule))
                .await;
            self.record(ALERT_RULE, &rule.name, found);
        }
        for role in declared {
            if self.covers(ROLE, &role.name) {
                self.record(ROLE, &role.name, Ok(roles::check(role)));
            }
        }
    }

    fn check_marks(&mut self, catalog: &ControlState) {
        if !catalog.has_pii() {
            return;
        }
        for (name, view) in &catalog.views {
            if self.covers(VIEW, name) && self.may_describe(ObjectKind::View, name) {
                let found = pii::check_view(self, catalog, &view.definition);
                self.record(VIEW, name, Ok(found));
            }
        }
        for (name, service) in &catalog.services {
            if self.covers(SERVICE, name) && self.may_describe(ObjectKind::Service, name) {
                let found = pii::check_service(self, catalog, service);
                self.record(SERVICE, name, Ok(found));
            }
        }
    }

    fn covers(&self, kind: &str, name: &str) -> bool {
        match &self.scope {
            Some(scope) => scope.contains(&(kind.to_owned(), name.to_owned())),
            None => kind_of(kind).is_none_or(|kind| self.visibility.covers(kind, name)),
        }
    }

    fn covers_kind(&self, kind: &str) -> bool {
        let scope = self.scope.as_ref();
        scope.is_none_or(|scope| scope.iter().any(|(covered, _)| covered == kind))
    }

    fn may_describe(&self, kind: ObjectKind, name: &str) -> bool {
        self.visibility.describes(kind, name)
    }

    fn may_describe_all(&self, kind: ObjectKind) -> bool {
        self.visibility.allows(Action::Describe, &Object::all(kind))
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let finished = timeout_at(self.caller.deadline, work).await;
        finished.unwrap_or_else(|_| Err(Failure::unavailable("a stored object")))
    }

    /// The items, or none after noting that something could not be checked.
    fn or_incomplete<T>(&mut self, found: Result<Vec<T>, Failure>) -> Vec<T> {
        found.unwrap_or_else(|failure| {
            tracing::debug!(reason = chain(&failure), "settings were not checked");
            self.report.incomplete = true;
            Vec::new()
        })
    }

    fn record(&mut self, kind: &str, name: &str, found: Checked) {
        for it in self.or_incomplete(found).into_iter().take(OBJECT_WARNINGS_MAX) {
            self.report.warnings.push(v1::SettingWarning {
                kind: kind.to_owned(),
                name: name.to_owned(),
                field: it.field,
                problem: it.problem,
                fix: it.fix,
            });
        }
    }
}

/// Turns "not found" into `None`.
fn optional<T>(found: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(Failure::NotFound { .. }) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Other options for the wrong kind of source are rejected, but releases accepted this one.
fn check_source(source: &v1::Source) -> Vec<Ineffective> {
    let is_ignored = source.skip_lost && !source.from.starts_with("kafka");
    if !is_ignored {
        return Vec::new();
    }
    vec![ineffective(
        "skip_lost",
        "it applies only to Kafka topics",
        "remove it",
    )]
}
