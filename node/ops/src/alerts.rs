//! Alerting. The control group's leader evaluates the rules, raises and resolves alerts through the log, and notifies receivers.
//!
//! Invariant: delivery is at least once, and an alert keeps its id across nodes and retries.

mod evaluator;
mod load;
mod measure;
mod message;
mod notification;

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::config::{AlertTransport, Receiver, Receivers};
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_state::alerting::{AlertCommand, AlertRule, AlertRuleState};
use covey_state::{Command, GroupId, Key, Record, Timestamp};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::evaluator::RuleEvaluator;
use self::measure::Measurements;
use self::message::Message;
use self::notification::{Notification, Notifier};

/// How often the rules are checked.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for a receiver's response.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of rules evaluated per cluster.
const RULES_MAX: usize = 1_000;

/// Creates or updates a rule.
pub async fn apply(context: &Context, caller: &Caller, rule: AlertRule) -> Result<AlertRule, Failure> {
    change(context, caller, AlertCommand::Put(rule.clone())).await?;
    Ok(rule)
}

/// Suppresses a rule's notifications until the given time.
pub async fn silence(
    context: &Context,
    caller: &Caller,
    name: String,
    until: Timestamp,
) -> Result<(), Failure> {
    change(context, caller, AlertCommand::Silence(name, until)).await
}

/// Removes a rule with its alerts.
pub async fn remove(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    change(context, caller, AlertCommand::Remove(name)).await
}

/// The rules with their alerts.
pub async fn list(
    context: &Context,
    caller: &Caller,
) -> Result<Vec<v1::list_alert_rules_reply::Listed>, Failure> {
    let books = read_rules(context, caller, Consistency::Linearizable).await?;
    Ok(books.into_iter().map(Into::into).collect())
}

async fn change(context: &Context, caller: &Caller, command: AlertCommand) -> Result<(), Failure> {
    let command = Command::Alert(command);
    let groups = &context.groups;
    groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await
        .map(drop)
}

async fn read_rules(
    context: &Context,
    caller: &Caller,
    consistency: Consistency,
) -> Result<Vec<AlertRuleState>, Failure> {
    let from = Key::AlertRule(String::new());
    let groups = &context.groups;
    let found = groups.scan(caller, GroupId::CONTROL, from, same_kind, RULES_MAX, consistency);
    let books = found.await?.into_iter().filter_map(|(_, record)| match record {
        Record::AlertRule(rule_state) => Some(rule_state),
        _ => None,
    });
    Ok(books.collect())
}

/// Evaluates the rules and notifies their receivers while this node leads the control group.
pub async fn run_alerting(context: Context) {
    let mut ticks = interval(EVALUATION_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut alert_loop = AlertLoop::new(context);
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                if !alert_loop.context.groups.leads(GroupId::CONTROL) {
                    alert_loop = AlertLoop::new(alert_loop.context);
                } else if let Err(failure) = alert_loop.evaluate().await {
                    tracing::warn!(reason = chain(&failure), "failed to evaluate alert rules; retrying");
                }
            }
            Some(Ok((notification, is_delivered))) = alert_loop.deliveries.join_next() => {
                alert_loop.notifier.record_result(notification, is_delivered, Instant::now());
            }
        }
    }
}

/// The leader's state between evaluations.
struct AlertLoop {
    context: Context,
    measures: Measurements,
    evaluator: RuleEvaluator,
    notifier: Notifier,
    /// In-flight notifications. Each task returns whether it was delivered.
    deliveries: JoinSet<(Notification, bool)>,
}

impl AlertLoop {
    fn new(context: Context) -> Self {
        Self {
            context,
            measures: Measurements::default(),
            evaluator: RuleEvaluator::default(),
            notifier: Notifier::default(),
            deliveries: JoinSet::new(),
        }
    }

    /// Evaluates all rules once and sends due notifications.
    async fn evaluate(&mut self) -> Result<(), Failure> {
        let caller = Caller::internal("alerts");
        let rules = read_rules(&self.context, &caller, Consistency::Local).await?;
        if rules.is_empty() {
            self.measures = Measurements::default();
            return Ok(());
        }
        let violations = self.measures.violations(&self.context, &rules).await;
        let now = Instant::now();
        let checked = rules
            .iter()
            .filter_map(|rule_state| Some((rule_state, violations.get(&rule_state.rule.name)?)));
        let mut changes: Vec<AlertCommand> = checked
            .flat_map(|(rule_state, violations)| self.evaluator.evaluate(rule_state, violations, now))
            .collect();
        let (receivers, clock) = (&self.context.config.receivers, self.context.clock.now());
        for rule_state in &rules {
            let settled = self
                .notifier
                .settled(rule_state, |name| receivers.get(name).is_some(), clock);
            let forget = |subject| AlertCommand::Forget(rule_state.rule.name.clone(), subject);
            changes.extend(settled.into_iter().map(forget));
        }
        for command in changes {
            if let AlertCommand::Raise { rule, subject, what } = &command {
                tracing::warn!(rule, subject, what, "an alert is raised");
            }
            change(&self.context, &caller, command).await?;
        }
        // Send new alerts now instead of at the next evaluation.
        let current = read_rules(&self.context, &caller, Consistency::Linearizable).await?;
        self.notifier.prune(&current);
        self.send(&current);
        Ok(())
    }

    fn send(&mut self, rules: &[AlertRuleState]) {
        let clock = self.context.clock.now();
        let catalog = self.context.control.current();
        let cluster = catalog.cluster.as_ref().map_or("", |cluster| &cluster.name);
        let receivers = self.context.config.receivers.clone();
        for rule_state in rules {
            let format = |name: &str| receivers.get(name).map(|receiver| receiver.format);
            for notification in self.notifier.due(rule_state, format, (Instant::now(), clock)) {
                let Some(alert) = rule_state.raised.get_key_value(&notification.subject) else {
                    continue;
                };
                let message = Message::new(rule_state, alert, cluster);
                self.deliveries
                    .spawn(deliver(receivers.clone(), message, notification, clock));
            }
        }
    }
}

/// Sends an alert to one receiver, and returns whether it was delivered.
async fn deliver(
    receivers: Receivers,
    message: Message,
    notification: Notification,
    now: Timestamp,
) -> (Notification, bool) {
    let Some(receiver) = receivers.get(&notification.receiver) else {
        return (notification, false);
    };
    let sent = send(receiver, &message, now).await;
    if let Err(error) = &sent {
        let (receiver, reason) = (&notification.receiver, chain(&**error));
        tracing::warn!(receiver, reason, "failed to deliver an alert; retrying");
    }
    let is_delivered = sent.is_ok();
    (notification, is_delivered)
}

async fn send(receiver: &Receiver, message: &Message, now: Timestamp) -> Result<(), BoxError> {
    match &receiver.transport {
        AlertTransport::Webhook(webhook) => {
            let (headers, body) = message.payload(receiver, now);
            let headers = headers.into_iter().filter_map(|(name, value)| {
                let value = HeaderValue::try_from(value).ok()?;
                Some((HeaderName::from_static(name), value))
            });
            Ok(webhook
                .send(HeaderMap::from_iter(headers), body, SEND_TIMEOUT)
                .await?)
        }
        AlertTransport::Mail(mail) => {
            let (mail, email) = (mail.clone(), message.mail());
            tokio::task::spawn_blocking(move || mail.send(email, SEND_TIMEOUT)).await?
        }
    }
}
