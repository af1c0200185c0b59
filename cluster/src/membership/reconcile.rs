//! The leader's reconciliation of a group with its placement.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::{GroupId, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::limiter::RoundRobinLimiter;
use super::{Membership, MembershipAction, MembershipError, PeerCalls};
use crate::error::{Error, chain};
use crate::read::Consistency;
use crate::recovery::probation::Probation;
use crate::status::{GroupStatus, Role};
use crate::steps::{Members, Step, next_steps};

/// Demoted voters remain learners until they are removed.
const RETAIN: bool = true;

impl<C: PeerCalls> Membership<C> {
    /// Starts the next steps for each locally led group whose members differ from its placement, while slots are free. The steps
    /// continue in the background, and store each group's latest failure in `failures`, which the caller keeps between passes.
    ///
    /// # Errors
    /// [`MembershipError::Rejected`] while the latest steps of a group have failed. Waiting for a peer is not a failure.
    pub fn reconcile(
        &self,
        failures: &watch::Sender<BTreeMap<GroupId, String>>,
    ) -> Result<(), MembershipError> {
        let led = self.host.led_groups().into_iter();
        let groups: Vec<GroupStatus> = led.filter_map(|group| self.host.group(group)).collect();
        let pending = groups.iter().map(|status| (status, self.steps(status)));
        let pending = pending.filter(|(_, steps)| !steps.is_empty());
        // A handover of leadership moves no data, but may wait for a node that is down. So it has slots of its own, and does not
        // hold up changes that move data.
        let (hand_overs, changes): (Vec<_>, Vec<_>) =
            pending.partition(|(_, steps)| matches!(steps.as_slice(), [Step::HandOver(_)]));
        failures.send_modify(|failures| {
            failures.retain(|group, _| {
                changes
                    .iter()
                    .chain(&hand_overs)
                    .any(|(status, _)| status.group == *group)
            });
        });
        self.start(&self.shared.changes, changes, failures);
        self.start(&self.shared.hand_overs, hand_overs, failures);
        match failures.borrow().first_key_value() {
            Some((group, cause)) => Err(MembershipError::Rejected(format!(
                "cannot change the members of group {group}: {cause}"
            ))),
            None => Ok(()),
        }
    }

    /// Starts each group's steps while slots are free. Groups must be in ascending order.
    fn start(
        &self,
        limiter: &RoundRobinLimiter,
        pending: Vec<(&GroupStatus, Vec<Step>)>,
        failures: &watch::Sender<BTreeMap<GroupId, String>>,
    ) {
        for (status, steps) in limiter.rotate(pending, |(status, _)| status.group) {
            let group = status.group;
            let term = status.term;
            let Some(change) = self.begin_change(group) else {
                continue;
            };
            let Some(slot) = limiter.try_acquire(group) else {
                return;
            };
            let this = self.clone();
            let failures = failures.clone();
            tokio::spawn(async move {
                let mut result = Ok(());
                for step in steps {
                    let stepped = this.run_step(group, term, step).await;
                    result = result.and(stepped);
                }
                failures.send_modify(|failures| match result {
                    Ok(()) => {
                        failures.remove(&group);
                    }
                    Err(error) => {
                        failures.insert(group, chain(&error));
                    }
                });
                drop((change, slot));
            });
        }
    }

    fn steps(&self, status: &GroupStatus) -> Vec<Step> {
        let placement = self.calls.placement(status.group);
        let (Role::Leader, Some(placement)) = (status.role, placement) else {
            return Vec::new();
        };
        let mut steps = next_steps(&Members::from_status(self.node(), status), &placement);
        if status.group == GroupId::CONTROL {
            steps.retain(|step| !matches!(step, Step::Dismiss(node) if self.calls.keeps_following(*node)));
        }
        steps
    }

    async fn run_step(&self, group: GroupId, term: u64, step: Step) -> Result<(), MembershipError> {
        match self.try_step(group, term, &step).await {
            Ok(()) => tracing::info!(%group, ?step, "group membership changed"),
            // The next pass tries again; it may have to wait for a node to come back.
            Err(error) => {
                tracing::debug!(%group, ?step, reason = chain(&error), "membership change deferred");
                if !is_waiting(&error) {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Executes a step planned as the leader of `term`, unless that leadership has been lost.
    async fn try_step(&self, group: GroupId, term: u64, step: &Step) -> Result<(), MembershipError> {
        self.prepare(group, step).await?;
        let deadline = Instant::now() + self.host.inner.config.member_step_timeout;
        let leader_term = self.host.leader_term(group, term);
        match step {
            Step::Admit(node) => self.admit(group, term, *node, deadline).await?,
            Step::Vote(voters) => {
                crash_point!("move::voting");
                self.calls.note(group, &MembershipAction::Take(step.clone()));
                leader_term
                    .change_voters(voters.clone(), RETAIN, deadline)
                    .await?;
                crash_point!("move::voted");
            }
            Step::Dismiss(node) => {
                self.check_dismissal(group, *node).await?;
                crash_point!("move::dismissing");
                self.calls.note(group, &MembershipAction::Take(step.clone()));
                leader_term.remove_learner(*node, deadline).await?;
                crash_point!("move::dismissed");
            }
            Step::HandOver(node) => {
                // Transferring to a dead node blocks writes until the next election. A node with a corrupt replica or a suspect
                // clock would keep transferring leadership back.
                let report = self.report_of(*node, self.report_timeout()).await;
                if !report.is_some_and(|report| report.may_lead && report.is_intact(group)) {
                    return Err(MembershipError::Unavailable(format!("node {node}")));
                }
                crash_point!("move::handing_over");
                self.calls.note(group, &MembershipAction::Take(step.clone()));
                leader_term.transfer_leader(*node, deadline).await?;
                crash_point!("move::handed_over");
            }
        }
        Ok(())
    }

    /// Replicates the data outside the log before a step gives up a copy of it. A dismissal repeats this to cover entries that were
    /// committed during the change of voters.
    async fn prepare(&self, group: GroupId, step: &Step) -> Result<(), MembershipError> {
        match step {
            Step::Vote(voters) => self.calls.prepare_voters(group, voters).await,
            Step::Dismiss(_) => {
                let status = self.host.group(group);
                let voters = status.into_iter().flat_map(|status| status.voters).collect();
                self.calls.prepare_voters(group, &voters).await
            }
            Step::Admit(_) | Step::HandOver(_) => Ok(()),
        }
    }

    async fn admit(
        &self,
        group: GroupId,
        term: u64,
        node: NodeId,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let peer = self.calls.peer(node);
        let peer = peer.ok_or_else(|| MembershipError::Unavailable(format!("the address of node {node}")))?;
        // A leader without a quorum cannot admit a node, and would leave empty replicas on other nodes.
        let confirmed = Instant::now() + self.report_timeout();
        self.host
            .read(group, Consistency::Linearizable, confirmed)
            .await?;
        let probation = self.probation(group, term)?;
        // The replica must run before the leader sends it anything.
        if node == self.node() {
            self.open_replica(group, probation).await?;
        } else {
            self.calls.open_replica(node, group, probation, deadline).await?;
        }
        crash_point!("move::admitting");
        self.calls.note(group, &MembershipAction::Take(Step::Admit(node)));
        let admitted = timeout_at(deadline, self.host.admit_learner(group, peer, probation)).await;
        admitted.map_err(|_| {
            MembershipError::Unavailable(format!("node {node}, which is joining group {group},"))
        })??;
        crash_point!("move::admitted");
        Ok(())
    }

    /// The probation of a node that the leader of `term` admits.
    fn probation(&self, group: GroupId, term: u64) -> Result<Probation, MembershipError> {
        // The log of a replaced leader may end before memberships in which the new node votes.
        let leads = |status: &GroupStatus| status.role == Role::Leader && status.term == term;
        let leader = self.host.group(group).filter(leads);
        let leader =
            leader.ok_or_else(|| MembershipError::Unavailable(format!("the leader of group {group}")))?;
        Ok(Probation {
            term: leader.term,
            index: leader.last_log_index.unwrap_or(0),
        })
    }

    /// Checks whether `node` may lose its replica. A node keeps its replica of the control group until it holds no other, because
    /// from it the node learns the placements of its other groups.
    async fn check_dismissal(&self, group: GroupId, node: NodeId) -> Result<(), MembershipError> {
        if group != GroupId::CONTROL {
            let confirmed = Instant::now() + self.report_timeout();
            self.host
                .read(group, Consistency::Linearizable, confirmed)
                .await?;
            return self.check_children_placed(group).await;
        }
        let report = self.report_of(node, self.report_timeout()).await;
        let holds_others = report.is_some_and(|report| report.replicas.keys().any(|other| *other != group));
        if holds_others {
            let resource = format!("the departure of node {node}, which still holds replicas,");
            return Err(MembershipError::Unavailable(resource));
        }
        Ok(())
    }

    /// How long to wait for the report of another node, or for a quorum to confirm the leader.
    pub(super) fn report_timeout(&self) -> Duration {
        self.host.inner.config.member_report_timeout
    }
}

/// Whether a step only has to wait for a peer, a quorum or a leader. The host reports a learner that is catching up and a lost
/// leadership as [`Error::Rejected`].
fn is_waiting(error: &MembershipError) -> bool {
    matches!(
        error,
        MembershipError::Unavailable(_)
            | MembershipError::Host(
                Error::Rejected { .. }
                    | Error::Deadline { .. }
                    | Error::Overloaded { .. }
                    | Error::NotHosted { .. }
            )
    )
}
