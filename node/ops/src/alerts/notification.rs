//! Schedules alert notifications, repeats and retries. Pure.
//!
//! Invariant: a resolved alert is removed only after every receiver has been notified or has been unreachable for a day.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_proto::retry::RetryPolicy;
use covey_runtime::config::AlertFormat;
use covey_state::Timestamp;
use covey_state::monitoring::alerting::AlertRuleState;
use covey_state::time_span::DAY;
use tokio::time::Instant;

/// The delays after failed attempts.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_secs(2), Duration::from_secs(60));
/// The resend interval for Alertmanager, which applies its own repeat rules.
const ALERTMANAGER_RESEND_INTERVAL: Duration = Duration::from_secs(60);
/// How long delivery is retried after an alert resolves, in microseconds.
const RETRY_WINDOW_MICROS: i64 = DAY;

/// A notification of an alert or its resolution to one receiver.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Notification {
    pub(super) rule: String,
    pub(super) subject: String,
    pub(super) id: String,
    pub(super) is_resolution: bool,
    pub(super) receiver: String,
}

/// The delivery state of a notification.
#[derive(Debug, Clone, Copy)]
enum DeliveryState {
    /// In flight, after `failed` failed attempts.
    InFlight {
        failed: u32,
    },
    Delivered(Instant),
    Failed {
        attempts: u32,
        at: Instant,
    },
}

/// Tracks this node's notifications. A new leader resends all of them with the same ids.
#[derive(Debug, Default)]
pub(super) struct Notifier {
    states: BTreeMap<Notification, DeliveryState>,
    /// The receivers that have requested a pause, with its end.
    paused: BTreeMap<String, Instant>,
    /// When each unknown receiver was last reported, by rule and receiver.
    reported: BTreeMap<(String, String), Instant>,
}

impl Notifier {
    /// Returns a rule's due notifications and marks them in flight. `format` returns `None` for unknown receivers.
    pub(super) fn due(
        &mut self,
        rule_state: &AlertRuleState,
        format: impl Fn(&str) -> Option<AlertFormat>,
        (now, clock): (Instant, Timestamp),
    ) -> Vec<Notification> {
        let repeat = Duration::from_micros(rule_state.rule.repeat_micros.unsigned_abs());
        let mut due = Vec::new();
        if rule_state.silent_until > clock {
            return due;
        }
        for notification in notifications_for(rule_state) {
            let Some(format) = format(&notification.receiver) else {
                continue;
            };
            if self
                .paused
                .get(&notification.receiver)
                .is_some_and(|until| *until > now)
            {
                continue;
            }
            let interval = match format {
                AlertFormat::Alertmanager => ALERTMANAGER_RESEND_INTERVAL,
                AlertFormat::Webhook | AlertFormat::Slack | AlertFormat::Email => repeat,
            };
            let (is_due, failed) = match self.states.get(&notification) {
                None => (true, 0),
                Some(DeliveryState::InFlight { .. }) => (false, 0),
                Some(DeliveryState::Delivered(at)) => {
                    (!notification.is_resolution && *at + interval <= now, 0)
                }
                Some(DeliveryState::Failed { attempts, at }) => {
                    (*at + RETRY.delay(attempts.saturating_sub(1)) <= now, *attempts)
                }
            };
            if is_due {
                self.states
                    .insert(notification.clone(), DeliveryState::InFlight { failed });
                due.push(notification);
            }
        }
        due
    }

    /// Holds back all notifications to a receiver.
    pub(super) fn pause(&mut self, receiver: &str, until: Instant) {
        self.paused.insert(receiver.to_owned(), until);
    }

    /// The unknown receivers of a rule that has alerts. Each is returned once per repeat interval.
    pub(super) fn undeliverable(
        &mut self,
        rule_state: &AlertRuleState,
        is_known: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Vec<String> {
        let rule = &rule_state.rule;
        let mut found = Vec::new();
        let repeat = Duration::from_micros(rule.repeat_micros.unsigned_abs());
        for receiver in rule
            .receivers
            .iter()
            .filter(|name| !rule_state.raised.is_empty() && !is_known(name))
        {
            let key = (rule.name.clone(), receiver.clone());
            if self.reported.get(&key).is_none_or(|at| *at + repeat <= now) {
                self.reported.insert(key, now);
                found.push(receiver.clone());
            }
        }
        found
    }

    /// Records the result of a delivery attempt.
    pub(super) fn record_result(&mut self, notification: Notification, is_delivered: bool, now: Instant) {
        let failed = match self.states.get(&notification) {
            Some(DeliveryState::InFlight { failed }) => *failed,
            _ => 0,
        };
        let state = if is_delivered {
            DeliveryState::Delivered(now)
        } else {
            DeliveryState::Failed {
                attempts: failed.saturating_add(1),
                at: now,
            }
        };
        self.states.insert(notification, state);
    }

    /// The receiver of a notification whose last attempt failed. Those of silenced rules are not retried, and do not count.
    pub(super) fn failing_receiver(&self, rules: &[AlertRuleState], clock: Timestamp) -> Option<String> {
        let has_failed = |notification: &Notification| match self.states.get(notification) {
            Some(DeliveryState::Failed { .. }) => true,
            Some(DeliveryState::InFlight { failed }) => *failed > 0,
            Some(DeliveryState::Delivered(_)) | None => false,
        };
        let active = rules.iter().filter(|it| it.silent_until <= clock);
        let failed = active.flat_map(notifications_for).find(has_failed)?;
        Some(failed.receiver)
    }

    /// The subjects of a rule's resolved alerts that need no further notification.
    pub(super) fn settled(
        &self,
        rule_state: &AlertRuleState,
        is_known: impl Fn(&str) -> bool,
        clock: Timestamp,
    ) -> Vec<String> {
        let settled = rule_state.raised.iter().filter_map(|(subject, raised)| {
            let ended = raised.ended?;
            let mut notifications = notifications_for(rule_state)
                .filter(|notification| notification.subject == *subject && is_known(&notification.receiver));
            let is_expired = ended.plus_micros(RETRY_WINDOW_MICROS) <= clock;
            let all_notified = notifications.all(|notification| {
                matches!(self.states.get(&notification), Some(DeliveryState::Delivered(_)))
            });
            (is_expired || all_notified).then(|| subject.clone())
        });
        settled.collect()
    }

    /// Drops the state of removed alerts.
    pub(super) fn prune(&mut self, rules: &[AlertRuleState]) {
        self.reported.retain(|(name, _), _| {
            rules
                .iter()
                .any(|it| it.rule.name == *name && !it.raised.is_empty())
        });
        let present: BTreeSet<Notification> = rules.iter().flat_map(notifications_for).collect();
        self.states.retain(|notification, state| {
            matches!(state, DeliveryState::InFlight { .. }) || present.contains(notification)
        });
    }
}

fn notifications_for(rule_state: &AlertRuleState) -> impl Iterator<Item = Notification> {
    rule_state.raised.iter().flat_map(|(subject, raised)| {
        rule_state.rule.receivers.iter().map(|receiver| Notification {
            rule: rule_state.rule.name.clone(),
            subject: subject.clone(),
            id: rule_state.id_of(subject, raised),
            is_resolution: raised.ended.is_some(),
            receiver: receiver.clone(),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::evaluator::tests::rule_with_alerts;

    const CLOCK: Timestamp = Timestamp::from_micros(DAY);

    fn webhook(_: &str) -> Option<AlertFormat> {
        Some(AlertFormat::Webhook)
    }

    #[test]
    fn alert_is_sent_immediately_repeated_and_retried_with_backoff() {
        let mut notifier = Notifier::default();
        let start = Instant::now();
        let at = |seconds| (start + Duration::from_secs(seconds), CLOCK);
        let rule_state = rule_with_alerts(&["n1"]);
        let due = notifier.due(&rule_state, webhook, at(0));
        assert_eq!(due.len(), 1);
        assert_eq!(notifier.due(&rule_state, webhook, at(9)), [], "it is in flight");
        notifier.record_result(due[0].clone(), false, at(10).0);
        assert_eq!(notifier.due(&rule_state, webhook, at(11)), []);
        assert_eq!(notifier.due(&rule_state, webhook, at(12)), due);
        notifier.record_result(due[0].clone(), false, at(12).0);
        assert_eq!(
            notifier.due(&rule_state, webhook, at(15)),
            [],
            "the backoff has doubled"
        );
        assert_eq!(notifier.due(&rule_state, webhook, at(16)), due);
        notifier.record_result(due[0].clone(), true, at(16).0);
        assert_eq!(notifier.due(&rule_state, webhook, at(75)), []);
        assert_eq!(
            notifier.due(&rule_state, webhook, at(76)),
            due,
            "a minute has passed"
        );
    }

    #[test]
    fn paused_receiver_gets_nothing_until_its_pause_ends() {
        let mut notifier = Notifier::default();
        let start = Instant::now();
        let at = |seconds| (start + Duration::from_secs(seconds), CLOCK);
        let rule_state = rule_with_alerts(&["n1", "n2"]);
        notifier.pause("oncall", at(300).0);
        assert_eq!(notifier.due(&rule_state, webhook, at(299)), []);
        assert_eq!(notifier.due(&rule_state, webhook, at(300)).len(), 2);
    }

    #[test]
    fn unknown_receiver_of_an_alert_is_reported_once_per_repeat_interval() {
        let mut notifier = Notifier::default();
        let start = Instant::now();
        let mut count = |alerts: &[&str], seconds| {
            let now = start + Duration::from_secs(seconds);
            notifier
                .undeliverable(&rule_with_alerts(alerts), |_| false, now)
                .len()
        };
        assert_eq!(
            [
                count(&[], 0),
                count(&["n1"], 0),
                count(&["n1"], 59),
                count(&["n1"], 60)
            ],
            [0, 1, 0, 1]
        );
    }

    #[test]
    fn silenced_alerts_and_unknown_receivers_are_skipped() {
        let mut notifier = Notifier::default();
        let now = Instant::now();
        let silent = AlertRuleState {
            silent_until: CLOCK.plus_micros(1),
            ..rule_with_alerts(&["n1"])
        };
        assert_eq!(notifier.due(&silent, webhook, (now, CLOCK)), []);
        assert_eq!(
            notifier.due(&rule_with_alerts(&["n1"]), |_| None, (now, CLOCK)),
            []
        );
    }

    #[test]
    fn resolved_alert_is_removed_after_delivery_or_one_day() {
        let mut notifier = Notifier::default();
        let now = Instant::now();
        let mut rule_state = rule_with_alerts(&["n1"]);
        let ended = |rule_state: &mut AlertRuleState, at| {
            let raised = rule_state.raised.get_mut("n1").unwrap();
            raised.ended = Some(at);
        };
        assert!(
            notifier.settled(&rule_state, |_| true, CLOCK).is_empty(),
            "it is still firing"
        );
        ended(&mut rule_state, CLOCK);
        assert!(notifier.settled(&rule_state, |_| true, CLOCK).is_empty());
        let due = notifier.due(&rule_state, webhook, (now, CLOCK));
        notifier.record_result(due[0].clone(), true, now);
        assert_eq!(notifier.settled(&rule_state, |_| true, CLOCK), ["n1"]);
        let late = Notifier::default();
        assert_eq!(
            late.settled(&rule_state, |_| true, CLOCK.plus_micros(DAY)),
            ["n1"]
        );
        assert_eq!(
            late.settled(&rule_state, |_| false, CLOCK),
            ["n1"],
            "there is no receiver to notify"
        );
    }
}
