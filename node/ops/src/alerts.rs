//! Alerting. The control group's leader evaluates the rules, raises and resolves alerts through the log, and notifies receivers.
//!
//! Invariant: delivery is at least once, and an alert keeps its id across nodes and retries.

mod delivery;
mod diagnosis;
mod evaluator;
mod load;
mod measure;
mod message;
mod notification;
mod outage;
mod owners;

use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::monitoring::alerting::{AlertCommand, AlertRule, AlertRuleState, CopyKind};
use covey_state::{ClusterFeature, Command, GroupId, Key, Record, Timestamp};
use futures::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

use self::delivery::{Outcome, deliver, undelivered};
use self::evaluator::RuleEvaluator;
use self::measure::Measurements;
use self::message::Message;
use self::notification::{Notification, Notifier};

pub use self::delivery::run_alertmanager_refresh;
pub use self::diagnosis::{ineffective_settings, receivers_by_node, unknown_receivers};
pub use self::outage::run_outage_alerts;

/// How often the rules are checked.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of rules evaluated per cluster.
const RULES_MAX: usize = 1_000;

/// Creates or updates a rule.
pub async fn apply(context: &Context, caller: &Caller, rule: AlertRule) -> Result<AlertRule, Failure> {
    diagnosis::check_metric(&rule)?;
    if rule.is_built_in() {
        let reason = format!("`{}` is the built-in rule; choose another name", rule.name);
        return Err(Failure::invalid("name", reason));
    }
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

/// Records how current a backup or mirror of this cluster is. Below cluster version 3 it has no effect.
pub async fn record_recovery_point(
    context: &Context,
    caller: &Caller,
    cluster_id: &str,
    kind: CopyKind,
    as_of: Timestamp,
) -> Result<(), Failure> {
    let catalog = context.control.current();
    let own = catalog
        .cluster
        .as_ref()
        .map(|cluster| Uuid::from_u128(cluster.id).to_string());
    if own.as_deref() != Some(cluster_id) {
        return Err(Failure::invalid(
            "cluster_id",
            format!("`{cluster_id}` is not this cluster"),
        ));
    }
    if catalog.version().lacks(ClusterFeature::AlertDetails) {
        return Ok(());
    }
    change(context, caller, AlertCommand::RecoveryPoint(kind, as_of)).await
}

/// The stored rules with their alerts.
pub async fn rules(context: &Context, caller: &Caller) -> Result<Vec<AlertRuleState>, Failure> {
    read_rules(context, caller, Consistency::Linearizable).await
}

/// The rules with their alerts, for clients.
pub async fn list(
    context: &Context,
    caller: &Caller,
) -> Result<Vec<v1::list_alert_rules_reply::Listed>, Failure> {
    Ok(rules(context, caller)
        .await?
        .into_iter()
        .map(Into::into)
        .collect())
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
    Ok(rule_states(found.await?))
}

fn rule_states(records: Vec<(Key, Record)>) -> Vec<AlertRuleState> {
    let states = records.into_iter().filter_map(|(_, record)| match record {
        Record::AlertRule(rule_state) => Some(*rule_state),
        _ => None,
    });
    states.collect()
}

/// Evaluates the rules and notifies their receivers while this node leads the control group.
pub fn run_alerting(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("alerts", EVALUATION_INTERVAL);
    task.run(AlertLoop::new(context), |alerts| Box::pin(alerts.pass()))
}

/// The state between evaluations.
struct AlertLoop {
    context: Context,
    measures: Measurements,
    evaluator: RuleEvaluator,
    notifier: Notifier,
    owner_rule: owners::BuiltInRule,
    /// In-flight notifications. Each returns the time at which it ended.
    deliveries: JoinSet<(Notification, Outcome, Instant)>,
}

impl AlertLoop {
    fn new(context: Context) -> Self {
        Self {
            context,
            measures: Measurements::default(),
            evaluator: RuleEvaluator::default(),
            notifier: Notifier::default(),
            owner_rule: owners::BuiltInRule::default(),
            deliveries: JoinSet::new(),
        }
    }

    async fn pass(&mut self) -> Result<(), Failure> {
        if !self.context.groups.leads(GroupId::CONTROL) {
            *self = Self::new(self.context.clone());
            return Ok(());
        }
        let collected = self.collect_deliveries();
        self.evaluate().await.and(collected)
    }

    /// Evaluates all rules once and sends due notifications.
    async fn evaluate(&mut self) -> Result<(), Failure> {
        let caller = Caller::internal("alerts");
        let mut rules = read_rules(&self.context, &caller, Consistency::Local).await?;
        if let Some(command) = self.owner_rule.change(&self.context, &rules).await {
            change(&self.context, &caller, command).await?;
            rules = read_rules(&self.context, &caller, Consistency::Local).await?;
        }
        if rules.is_empty() {
            self.measures = Measurements::default();
            return Ok(());
        }
        let mut result = Ok(());
        // A fenced cluster cannot record changes, but still repeats its firing alerts.
        if !self.context.control.current().is_fenced {
            result = self.update(&rules).await;
        }
        // Send new alerts now instead of at the next evaluation.
        let caller = Caller::internal("alerts");
        let current = read_rules(&self.context, &caller, Consistency::Linearizable).await?;
        self.notifier.prune(&current);
        let sent = self.send(&current);
        result.and(sent)
    }

    /// Raises, resolves and deletes alerts. A change that fails is decided again at the next evaluation.
    async fn update(&mut self, rules: &[AlertRuleState]) -> Result<(), Failure> {
        let (violations, mut result) = self.measures.violations(&self.context, rules).await;
        let now = Instant::now();
        let checked = rules
            .iter()
            .filter_map(|rule_state| Some((rule_state, violations.get(&rule_state.rule.name)?)));
        let mut changes: Vec<AlertCommand> = checked
            .flat_map(|(rule_state, violations)| self.evaluator.evaluate(rule_state, violations, now))
            .collect();
        let receivers = &self.context.config.receivers;
        let clock = self.context.clock.now();
        for rule_state in rules {
            let settled = self
                .notifier
                .settled(rule_state, |name| receivers.get(name).is_some(), clock);
            let forget = |subject| AlertCommand::Forget(rule_state.rule.name.clone(), subject);
            changes.extend(settled.into_iter().map(forget));
        }
        let caller = Caller::internal("alerts");
        for command in changes {
            if let AlertCommand::Raise {
                rule, subject, what, ..
            } = &command
            {
                tracing::warn!(rule, subject, what, "an alert is raised");
            }
            if let Err(failure) = change(&self.context, &caller, command).await {
                let is_transient = failure.is_transient();
                result = result.and(Err(failure));
                if is_transient {
                    break;
                }
            }
        }
        result
    }

    /// Records the outcomes of the deliveries that have ended.
    fn collect_deliveries(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        while let Some(ended) = self.deliveries.try_join_next() {
            match ended {
                Ok((notification, outcome, at)) => self.record_delivery(notification, outcome, at),
                Err(error) => result = result.and(Err(Failure::internal("delivering an alert", error))),
            }
        }
        result
    }

    fn record_delivery(&mut self, notification: Notification, outcome: Outcome, at: Instant) {
        if let Outcome::Failed(Some(pause)) = outcome {
            self.notifier.pause(&notification.receiver, at + pause);
        }
        self.notifier
            .record_result(notification, outcome == Outcome::Delivered, at);
    }

    /// Starts the due deliveries. Fails while an earlier one still needs a retry.
    fn send(&mut self, rules: &[AlertRuleState]) -> Result<(), Failure> {
        let times = (Instant::now(), self.context.clock.now());
        let receivers = self.context.config.receivers.clone();
        for rule_state in rules {
            let format = |name: &str| receivers.get(name).map(|receiver| receiver.format);
            for receiver in self
                .notifier
                .undeliverable(rule_state, |name| format(name).is_some(), times.0)
            {
                let rule = &rule_state.rule.name;
                tracing::warn!(
                    rule,
                    receiver,
                    "an alert is not delivered: its receiver is not in this node's --alert-receivers file"
                );
            }
            for notification in self.notifier.due(rule_state, format, times) {
                let Some(alert) = rule_state.raised.get_key_value(&notification.subject) else {
                    continue;
                };
                let context = self.context.clone();
                let message = Message::new(&self.context, rule_state, alert);
                self.deliveries.spawn(async move {
                    let outcome = deliver(&context, &notification.receiver, &message).await;
                    (notification, outcome, Instant::now())
                });
            }
        }
        match self.notifier.failing_receiver(rules, times.1) {
            Some(receiver) => Err(undelivered(&receiver)),
            None => Ok(()),
        }
    }
}
