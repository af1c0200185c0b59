//! Alert rules and their alerts.

use covey_state::monitoring::alerting::{
    AlertRule, AlertRuleState, AlertSignal, CopyKind, QualityCondition, Urgency,
};

use super::InvalidField;
use crate::v1;
use crate::v1::list_alert_rules_reply::{Listed, Raised};
use crate::v1::report_recovery_point_request::Kind;

impl TryFrom<v1::AlertRule> for AlertRule {
    type Error = InvalidField;

    fn try_from(rule: v1::AlertRule) -> Result<Self, InvalidField> {
        let watch = AlertSignal::ALL
            .into_iter()
            .find(|watch| watch.name() == rule.watch);
        let watch = watch.ok_or_else(|| {
            let names = AlertSignal::ALL.map(AlertSignal::name).join(", ");
            InvalidField::new("watch", format!("`{}` is not one of {names}", rule.watch))
        })?;
        let urgency = match rule.severity() {
            v1::Severity::Critical => Urgency::Critical,
            v1::Severity::Warning | v1::Severity::Unspecified => Urgency::Warning,
            v1::Severity::Notice => {
                return Err(InvalidField::new(
                    "severity",
                    "notice is not an alert severity; use warning or critical",
                ));
            }
        };
        if rule.above && rule.metric.is_empty() {
            return Err(InvalidField::new("above", "it needs a `metric`, such as rmse"));
        }
        let is_above = rule.above;
        let metric = Some(rule.metric).filter(|metric| !metric.is_empty());
        Ok(Self {
            quality: metric.map(|metric| QualityCondition { metric, is_above }),
            labels: rule.labels.into_iter().collect(),
            name: rule.name,
            watch,
            of: rule.of,
            limit: rule.limit,
            lasts_micros: rule.lasts_micros,
            urgency,
            repeat_micros: rule.repeat_micros,
            receivers: rule.receivers,
        })
    }
}

impl From<AlertRule> for v1::AlertRule {
    fn from(rule: AlertRule) -> Self {
        let severity = match rule.urgency {
            Urgency::Warning => v1::Severity::Warning,
            Urgency::Critical => v1::Severity::Critical,
        };
        Self {
            above: rule.quality.as_ref().is_some_and(|condition| condition.is_above),
            metric: rule.quality.map(|condition| condition.metric).unwrap_or_default(),
            labels: rule.labels.into_iter().collect(),
            name: rule.name,
            watch: rule.watch.name().to_owned(),
            of: rule.of,
            limit: rule.limit,
            lasts_micros: rule.lasts_micros,
            severity: severity.into(),
            repeat_micros: rule.repeat_micros,
            receivers: rule.receivers,
        }
    }
}

impl From<AlertRuleState> for Listed {
    fn from(book: AlertRuleState) -> Self {
        let raised = book.raised.iter().map(|(subject, raised)| Raised {
            id: book.id_of(subject, raised),
            subject: subject.clone(),
            what: raised.what.clone(),
            since_micros: raised.since.micros(),
            ended_micros: raised.ended.map_or(0, |ended| ended.micros()),
            details: raised.details.clone().into_iter().collect(),
        });
        Self {
            raised: raised.collect(),
            silent_until_micros: book.silent_until.micros(),
            rule: Some(book.rule.into()),
        }
    }
}

impl TryFrom<Kind> for CopyKind {
    type Error = InvalidField;

    fn try_from(kind: Kind) -> Result<Self, InvalidField> {
        match kind {
            Kind::Backup => Ok(Self::Backup),
            Kind::Mirror => Ok(Self::Mirror),
            Kind::Unspecified => Err(InvalidField::new("kind", "it must be KIND_BACKUP or KIND_MIRROR")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_round_trips_and_unknown_watch_is_rejected() {
        for watch in AlertSignal::ALL {
            let rule = AlertRule {
                name: "r".to_owned(),
                watch,
                of: "fraud*".to_owned(),
                limit: 0.5,
                lasts_micros: 1,
                urgency: Urgency::Critical,
                repeat_micros: 2,
                receivers: vec!["oncall".to_owned()],
                quality: (watch == AlertSignal::Quality).then(|| QualityCondition {
                    metric: "rmse".to_owned(),
                    is_above: true,
                }),
                labels: [("team".to_owned(), "risk".to_owned())].into(),
            };
            assert_eq!(AlertRule::try_from(v1::AlertRule::from(rule.clone())), Ok(rule));
        }
        let unknown = v1::AlertRule {
            watch: "weather".to_owned(),
            ..v1::AlertRule::default()
        };
        let error = AlertRule::try_from(unknown).unwrap_err();
        assert!(
            error.to_string().contains("`weather` is not one of drift"),
            "{error}"
        );
    }
}
