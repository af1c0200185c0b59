//! Alerts about the loss of the control group's quorum, which no leader can raise through the log.
//!
//! Invariants: the node that raises such an alert also resolves it, even if it restarts in between. An outage that has ended never
//! resumes, because receivers may have seen its resolution.

mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_membership::report::Reports;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::monitoring::alerting::{AlertRule, AlertRuleState, AlertSignal};
use covey_state::topology::NodeState;
use covey_state::{ClusterFeature, ClusterVersion, GroupId, NodeId, Timestamp};
use futures::future::BoxFuture;
use tokio::time::Instant;

use self::record::{Outage, SUBJECT};
use super::delivery::local_rules;
use super::{AlertLoop, EVALUATION_INTERVAL};
use crate::doctor::summarize_names;

/// The quorum counts as lost if the replica is this stale, and a linearizable read then takes this long.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a node may take to report before it counts as unreachable.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Raises an alert for each `node` and `replicas` rule while the control group has no quorum, and resolves it afterwards.
pub fn run_outage_alerts(context: Context) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let task = context.periodic("outage alerts", EVALUATION_INTERVAL);
        let outages = Outage::load(&context.config.data_dir).await;
        let watch = OutageWatch {
            alerts: AlertLoop::new(context),
            stored: outages.clone(),
            outages,
        };
        task.run(watch, |watch| Box::pin(watch.pass())).await;
    })
}

/// The state between checks.
struct OutageWatch {
    alerts: AlertLoop,
    outages: Vec<Outage>,
    /// The outages as of the last successful write of their file.
    stored: Vec<Outage>,
}

impl OutageWatch {
    async fn pass(&mut self) -> Result<(), Failure> {
        let collected = self.alerts.collect_deliveries();
        self.evaluate().await.and(collected)
    }

    /// Updates the outages once and sends their due notifications.
    async fn evaluate(&mut self) -> Result<(), Failure> {
        let Self {
            alerts,
            outages,
            stored,
        } = self;
        let context = alerts.context.clone();
        let mut rules = local_rules(&context).await?;
        rules.retain(|it| matches!(it.rule.watch, AlertSignal::Node | AlertSignal::Replicas));
        let has_receivers = context.config.receivers.names().next().is_some();
        if outages.is_empty() && stored.is_empty() && (rules.is_empty() || !has_receivers) {
            return Ok(());
        }
        let checked_at = context.clock.now();
        match has_quorum(&context).await {
            Some(true) => {
                for outage in outages.iter_mut() {
                    outage.ended.get_or_insert(context.clock.now());
                }
            }
            Some(false) => {
                let survivors = Survivors::find(&context).await;
                survivors.raise(Outage::ongoing(outages, checked_at), &rules, context.clock.now());
            }
            None => {}
        }
        let is_known = |name: &str| context.config.receivers.get(name).is_some();
        let is_settled = |it: &AlertRuleState| !alerts.notifier.settled(it, is_known, checked_at).is_empty();
        outages.retain(|it| it.ended.is_none() || !it.alerts(&rules).iter().all(is_settled));
        // The alerts are sent even if this fails, so that a full disk suppresses none.
        let mut result = Ok(());
        if *outages != *stored {
            result = Outage::store(outages, &context.config.data_dir).await;
        }
        if result.is_ok() {
            stored.clone_from(outages);
        }
        let raised: Vec<AlertRuleState> = outages.iter().flat_map(|it| it.alerts(&rules)).collect();
        alerts.notifier.prune(&raised);
        alerts.send(&raised).and(result)
    }
}

/// Whether the control group has a quorum, with or without this node; `None` if the local replica cannot determine that.
async fn has_quorum(context: &Context) -> Option<bool> {
    let host = context.groups.host();
    let deadline = Instant::now() + QUORUM_TIMEOUT;
    let recent = Consistency::Bounded(QUORUM_TIMEOUT);
    match host.read(GroupId::CONTROL, recent, deadline).await {
        Ok(_) => Some(true),
        Err(covey_cluster::Error::Deadline { .. }) => {
            // The leader reports an isolated node.
            Some(context.groups.degraded().is_some_and(|it| it.is_isolated))
        }
        Err(_) => None,
    }
}

/// The cluster as one survivor sees it.
#[derive(Debug)]
struct Survivors {
    local: NodeId,
    /// The receivers of each reachable node that sends these alerts, including this one.
    receivers: BTreeMap<NodeId, BTreeSet<String>>,
    unreachable: Vec<String>,
}

impl Survivors {
    async fn find(context: &Context) -> Self {
        let catalog = context.control.current();
        let caller = Caller::internal("alerts");
        let reports = Reports::gather(context, &caller, &catalog, REPORT_TIMEOUT).await;
        let mut receivers = BTreeMap::new();
        let mut unreachable = Vec::new();
        for node in catalog.nodes.values().filter(|it| it.state != NodeState::Removed) {
            if !reports.has_responded(node.id) {
                unreachable.push(node.id.to_string());
            } else if ClusterVersion::of_binary(&node.binary).supports(ClusterFeature::DegradedMode) {
                let names = super::diagnosis::receivers_of(&reports, node.id);
                receivers.insert(node.id, names.unwrap_or_default());
            }
        }
        let local = context.groups.node();
        let own = context.config.receivers.names().map(str::to_owned);
        receivers.insert(local, own.collect());
        Self {
            local,
            receivers,
            unreachable,
        }
    }

    /// Adds the alerts that are due and that this node has to send.
    fn raise(&self, outage: &mut Outage, rules: &[AlertRuleState], now: Timestamp) {
        let mut what = format!("{} cannot reach a quorum of the control group", self.local);
        if !self.unreachable.is_empty() {
            what = format!("{what}; unreachable: {}", summarize_names(&self.unreachable));
        }
        outage.what = what;
        for rule_state in rules {
            let rule = &rule_state.rule;
            let is_due = outage.since.plus_micros(rule.lasts_micros) <= now;
            if is_due && self.concerns(rule) && self.is_sender(rule) && outage.raise(rule_state) {
                let rule = &rule.name;
                let what = &outage.what;
                tracing::warn!(rule, subject = SUBJECT, what, "an alert is raised");
            }
        }
    }

    fn concerns(&self, rule: &AlertRule) -> bool {
        if rule.watch == AlertSignal::Node {
            self.unreachable.iter().any(|node| rule.applies_to(node))
        } else {
            rule.applies_to("cluster")
        }
    }

    /// Whether this node is the reachable node with the lowest id for one of the rule's receivers.
    fn is_sender(&self, rule: &AlertRule) -> bool {
        rule.receivers.iter().any(|name| {
            let first = self.receivers.iter().find(|(_, known)| known.contains(name));
            first.is_some_and(|(node, _)| *node == self.local)
        })
    }
}

#[cfg(test)]
mod tests {
    use covey_state::time_span::SECOND;

    use super::*;
    use crate::alerts::evaluator::tests::rule_with_alerts;

    /// The number of alerts that n2 raises after `seconds`, if n1 knows the receiver `of_n1` and n3 is unreachable.
    fn raised(of_n1: &str, watch: AlertSignal, of: &str, seconds: i64) -> usize {
        let known = |node, name: &str| (NodeId::new(node), BTreeSet::from([name.to_owned()]));
        let survivors = Survivors {
            local: NodeId::new(2),
            receivers: [known(1, of_n1), known(2, "oncall")].into(),
            unreachable: vec!["n3".to_owned()],
        };
        let mut rules = [rule_with_alerts(&[])];
        (rules[0].rule.watch, rules[0].rule.of) = (watch, of.to_owned());
        let mut outage = Outage::new(Timestamp::default());
        survivors.raise(&mut outage, &rules, Timestamp::from_micros(seconds * SECOND));
        outage.alerts(&rules).len()
    }

    #[test]
    fn only_the_first_survivor_that_knows_the_receiver_sends() {
        assert_eq!(raised("oncall", AlertSignal::Replicas, "", 10), 0);
        assert_eq!(raised("other", AlertSignal::Replicas, "", 10), 1);
    }

    #[test]
    fn duration_and_scope_of_the_rule_apply() {
        assert_eq!(raised("other", AlertSignal::Node, "n3", 9), 0);
        assert_eq!(raised("other", AlertSignal::Node, "n3", 10), 1);
        assert_eq!(raised("other", AlertSignal::Node, "n1", 10), 0);
    }
}
