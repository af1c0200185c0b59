//! The `Alerting` service: alert rules, their alerts and silences. It only converts requests and replies.

use covey_ops::alerts;
use covey_proto::v1;
use covey_proto::v1::alerting_server::Alerting;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::alerting::{AlertRule, CopyKind};
use tonic::{Request, Response, Status};

/// The implementation of the service.
pub struct AlertingApi {
    context: Context,
}

impl AlertingApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }
}

impl Alerting for AlertingApi {
    async fn apply_alert_rule(
        &self,
        request: Request<v1::ApplyAlertRuleRequest>,
    ) -> Result<Response<v1::AlertRule>, Status> {
        let caller = Caller::of(&request);
        let rule = request.into_inner().rule.unwrap_or_default();
        let rule = AlertRule::try_from(rule).map_err(Failure::from)?;
        let rule = alerts::apply(&self.context, &caller, rule).await?;
        Ok(Response::new(rule.into()))
    }

    async fn list_alert_rules(
        &self,
        request: Request<v1::ListAlertRulesRequest>,
    ) -> Result<Response<v1::ListAlertRulesReply>, Status> {
        let rules = alerts::list(&self.context, &Caller::of(&request)).await?;
        Ok(Response::new(v1::ListAlertRulesReply { rules }))
    }

    async fn silence_alert_rule(
        &self,
        request: Request<v1::SilenceAlertRuleRequest>,
    ) -> Result<Response<v1::SilenceAlertRuleReply>, Status> {
        let caller = Caller::of(&request);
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
        alerts::remove(&self.context, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RemoveAlertRuleReply {}))
    }

    async fn report_recovery_point(
        &self,
        request: Request<v1::ReportRecoveryPointRequest>,
    ) -> Result<Response<v1::ReportRecoveryPointReply>, Status> {
        let (caller, report) = (Caller::of(&request), request.into_inner());
        let kind = CopyKind::try_from(report.kind()).map_err(Failure::from)?;
        let as_of = Timestamp::from_micros(report.as_of_micros);
        alerts::record_recovery_point(&self.context, &caller, &report.cluster_id, (kind, as_of)).await?;
        Ok(Response::new(v1::ReportRecoveryPointReply {}))
    }
}
