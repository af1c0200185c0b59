//! The `Alerting` service: alert rules, their alerts and silences.
//!
//! A rule of the default project watches the whole cluster. Any other rule watches its own project, whose members manage it.

use covey_auth::Visibility;
use covey_http::admission::Guard;
use covey_ops::alerts;
use covey_proto::v1;
use covey_proto::v1::alerting_server::Alerting;
use covey_runtime::caller::Caller;
use covey_runtime::config::AlertTransport;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::access::project::{DEFAULT_PROJECT, project_of};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::monitoring::alerting::{AlertRule, AlertSignal, CopyKind, OWNER_RULE};
use tonic::{Request, Response, Status};

use crate::{locations, references};

/// The implementation of the service.
pub struct AlertingApi {
    context: Context,
}

impl AlertingApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// Checks that the caller may send alerts to a rule's receivers: their URLs are locations of its project.
    fn authorize_receivers(&self, visibility: &Visibility, rule: &AlertRule) -> Result<(), Failure> {
        let url = |name: &String| match self.context.config.receivers.get(name).map(|it| &it.transport) {
            Some(AlertTransport::Webhook(webhook)) => webhook.location(),
            Some(AlertTransport::Mail(_)) | None => String::new(),
        };
        let urls: Vec<String> = rule.receivers.iter().map(url).collect();
        locations::authorize(
            visibility,
            project_of(&rule.name),
            urls.iter().map(String::as_str),
        )
    }
}

/// Whether the caller may read the rule with this name.
pub(crate) fn may_describe(visibility: &Visibility, rule: &str) -> bool {
    match project_of(rule) {
        DEFAULT_PROJECT => visibility.sees_cluster(),
        project => visibility.allows(
            Action::Describe,
            &Object::in_project(ObjectKind::Deployment, project),
        ),
    }
}

/// Checks that the caller may change the rule with this name.
fn authorize(visibility: &Visibility, rule: &str) -> Result<(), Failure> {
    let cluster = Object::all(ObjectKind::Cluster);
    let project = project_of(rule);
    if project == DEFAULT_PROJECT || visibility.allows(Action::Alter, &cluster) {
        visibility.require(Action::Alter, cluster)
    } else {
        visibility.require(Action::Alter, Object::in_project(ObjectKind::Deployment, project))
    }
}

/// The rules that the request lists, without the alerts about objects that the caller may not know of. Drift, quality and owner
/// alerts name features and segments, so they need `describe` on their object.
fn listed(
    visibility: &Visibility,
    mut rules: Vec<v1::list_alert_rules_reply::Listed>,
) -> Vec<v1::list_alert_rules_reply::Listed> {
    rules.retain_mut(|listed| {
        let watch = listed.rule.as_ref().map_or("", |rule| rule.watch.as_str());
        let quotes_data = matches!(watch, "drift" | "quality" | "estimated_quality" | "owner");
        listed.raised.retain(|alert| {
            references::of_subject(&alert.subject).is_none_or(|(kind, name)| {
                if quotes_data {
                    visibility.describes(kind, name)
                } else {
                    visibility.knows(kind, name)
                }
            })
        });
        if watch == "owner" {
            for alert in &mut listed.raised {
                alert.what = visibility.conceal(&alert.what);
            }
        }
        let name = listed.rule.as_ref().map_or("", |rule| rule.name.as_str());
        (visibility.covers(ObjectKind::Deployment, name) && may_describe(visibility, name))
            || narrow_built_in(visibility, listed)
    });
    rules
}

/// Reduces the built-in rule to its alerts about the request's project. Returns whether it is that rule and any remain.
fn narrow_built_in(visibility: &Visibility, listed: &mut v1::list_alert_rules_reply::Listed) -> bool {
    let rule = listed.rule.as_mut();
    let Some(rule) = rule.filter(|it| it.name == OWNER_RULE && it.watch == AlertSignal::Owner.name()) else {
        return false;
    };
    rule.receivers.clear();
    listed.raised.retain(|alert| {
        references::of_subject(&alert.subject).is_some_and(|(kind, name)| {
            visibility.covers(kind, name) && visibility.is_member(project_of(name))
        })
    });
    !listed.raised.is_empty()
}

impl Alerting for AlertingApi {
    async fn apply_alert_rule(
        &self,
        request: Request<v1::ApplyAlertRuleRequest>,
    ) -> Result<Response<v1::AlertRule>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let rule = request.into_inner().rule.unwrap_or_default();
        authorize(&visibility, &rule.name)?;
        let rule = AlertRule::try_from(rule).map_err(Failure::from)?;
        self.authorize_receivers(&visibility, &rule)?;
        let rule = alerts::apply(&self.context, &caller, rule).await?;
        Ok(Response::new(rule.into()))
    }

    async fn list_alert_rules(
        &self,
        request: Request<v1::ListAlertRulesRequest>,
    ) -> Result<Response<v1::ListAlertRulesReply>, Status> {
        let rules = alerts::list(&self.context, &Caller::of(&request)).await?;
        let rules = listed(&Guard::visibility(request.extensions())?, rules);
        Ok(Response::new(v1::ListAlertRulesReply { rules }))
    }

    async fn silence_alert_rule(
        &self,
        request: Request<v1::SilenceAlertRuleRequest>,
    ) -> Result<Response<v1::SilenceAlertRuleReply>, Status> {
        let caller = Caller::of(&request);
        authorize(&Guard::visibility(request.extensions())?, &request.get_ref().name)?;
        let v1::SilenceAlertRuleRequest { name, until_micros } = request.into_inner();
        let until = Timestamp::from_micros(until_micros);
        alerts::silence(&self.context, &caller, name, until).await?;
        Ok(Response::new(v1::SilenceAlertRuleReply {}))
    }

    async fn remove_alert_rule(
        &self,
        request: Request<v1::RemoveAlertRuleRequest>,
    ) -> Result<Response<v1::RemoveAlertRuleReply>, Status> {
        let caller = Caller::of(&request);
        authorize(&Guard::visibility(request.extensions())?, &request.get_ref().name)?;
        alerts::remove(&self.context, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RemoveAlertRuleReply {}))
    }

    async fn report_recovery_point(
        &self,
        request: Request<v1::ReportRecoveryPointRequest>,
    ) -> Result<Response<v1::ReportRecoveryPointReply>, Status> {
        let caller = Caller::of(&request);
        let report = request.into_inner();
        let kind = CopyKind::try_from(report.kind()).map_err(Failure::from)?;
        let as_of = Timestamp::from_micros(report.as_of_micros);
        alerts::record_recovery_point(&self.context, &caller, &report.cluster_id, kind, as_of).await?;
        Ok(Response::new(v1::ReportRecoveryPointReply {}))
    }
}
