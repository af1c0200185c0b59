//! Handles rollout transitions. See [`covey_state::serving::rollout`] for the invariants.

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_text, conflict, ensure, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::serving::comparison::Comparison;
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::rollout::{
    ActiveRollout, Evidence, ManualAction, Progress, QUALITY_LIMITS_MAX, Rollout, RolloutChange,
    RolloutTransition, Stage, TRANSITION_HISTORY_MAX, Verdict, evaluate, legacy,
};

use crate::draft::{Draft, PlanResult};
use crate::serving::comparison;

/// Advances a deployment's rollout. Returns the number of the latest rollout.
pub(crate) fn update_rollout(draft: &mut Draft<'_>, name: &str, change: &RolloutChange) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    let plan = record.spec.rollout.clone();
    let is_revert = matches!(change, RolloutChange::Revert { .. });
    if plan.is_none() && record.progress.is_none() && !is_revert {
        let hint = "declare `rollout`, or change the version without one";
        return Err(wrong_state("deployment", name, "without a rollout", hint).into());
    }
    super::approval::consume_for_rollout(draft, &mut record, change)?;
    let previous = record.progress.take().unwrap_or_default();
    let mut update = RolloutUpdate {
        progress: previous.clone(),
        at: draft.now,
        by: draft.by,
        is_legacy: draft.version.lacks(ClusterFeature::Comparisons),
    };
    match change {
        RolloutChange::Aim { model, .. } | RolloutChange::Revert { model, .. }
            if *model != record.spec.model =>
        {
            return Err(conflict("model of deployment", name, model, &record.spec.model).into());
        }
        RolloutChange::Aim { version, .. } => match plan {
            Some(plan) => update.set_target(plan, *version),
            None if previous.is_settled_on(*version) => {}
            None => {
                // The target has moved on from the rolled-back version, so the replicas follow it again.
                record.last_switch = Some((previous.stable, *version, draft.now));
                draft.put(key, record);
                return Ok(CommandOutput::Number(previous.number));
            }
        },
        RolloutChange::Revert { from, to, reason, .. } => update.revert(*from, *to, reason)?,
        RolloutChange::Steer {
            order: ManualAction::Promote | ManualAction::PromoteFully | ManualAction::Retry,
            reason,
            ..
        } if plan.is_none() => update.undo_revert(name, reason)?,
        RolloutChange::Judge {
            number,
            step,
            evidence,
        } => update.evaluate(name, *number, *step, evidence)?,
        RolloutChange::Steer {
            order,
            reason,
            evidence,
        } => update.apply_action(name, plan, *order, reason, evidence)?,
    }
    let number = update.progress.number;
    if draft.version.supports(ClusterFeature::Revisions)
        && !is_revert
        && ![0, update.progress.stable].contains(&previous.stable)
    {
        record.last_switch = Some((previous.stable, update.progress.stable, draft.now));
    }
    if update.progress != previous {
        record.progress = Some(update.progress);
        draft.put(key, record);
    }
    Ok(CommandOutput::Number(number))
}

/// The rollout state preserved when a deployment is redeclared: all of it, unless the model changes or the rollout is removed.
pub(super) fn carry_over(previous: &DeploymentRecord, spec: &Deployment) -> Option<Progress> {
    if spec.rollout.is_none() || spec.model != previous.spec.model {
        return None;
    }
    match (&previous.progress, &previous.spec.target) {
        (Some(progress), _) => Some(progress.clone()),
        (None, Target::Version(stable)) => Some(Progress {
            stable: *stable,
            ..Progress::default()
        }),
        (None, Target::Alias(_)) => None,
    }
}

/// Keeps a rolled-back version out when a deployment of the same model is redeclared, unless its target changes to a fixed version.
pub(super) fn keep_rollback(previous: &DeploymentRecord, next: &mut DeploymentRecord) {
    let is_explicit =
        matches!(next.spec.target, Target::Version(_)) && next.spec.target != previous.spec.target;
    if next.progress.is_none() && !is_explicit {
        next.progress = previous
            .progress
            .clone()
            .filter(|progress| progress.rolled_back.is_some());
    }
    next.last_switch = match (previous.effective_spec().target, next.effective_spec().target) {
        (Target::Version(old), Target::Version(new)) if old != new => Some((old, new, next.changed_at)),
        // Earlier alias moves did not affect a fixed version.
        (Target::Version(_), _) => previous
            .last_switch
            .map(|(old, new, _)| (old, new, next.changed_at)),
        (Target::Alias(_), _) => previous.last_switch,
    };
}

fn check_evidence(evidence: &Evidence) -> Result<(), Rejection> {
    check_text("evidence.fault", &evidence.fault)?;
    // `auc_loss` has a comparison too.
    check_limit(
        evidence.comparisons.len(),
        QUALITY_LIMITS_MAX + 1,
        "comparisons of a rollout",
    )?;
    let mut comparisons = evidence.comparisons.iter();
    comparisons.try_for_each(|it| comparison::check("evidence.comparisons", it))
}

/// An in-progress update to a deployment's rollout state.
struct RolloutUpdate<'a> {
    progress: Progress,
    at: Timestamp,
    by: &'a str,
    /// Whether the entry is below cluster version 3, whose decisions and wording are frozen.
    is_legacy: bool,
}

impl RolloutUpdate<'_> {
    /// Records that the target now resolves to `version`.
    fn set_target(&mut self, plan: Rollout, version: u64) {
        if self.progress.is_settled_on(version) {
            return;
        }
        if self.progress.stable == 0 {
            self.progress.stable = version;
            return;
        }
        if self.progress.current.is_some() {
            let reason = if self.is_legacy {
                format!("version {version} is wanted now")
            } else {
                format!("the target changed to version {version}")
            };
            self.end(Stage::RolledBack, &reason, &Evidence::default());
        }
        self.progress.rolled_back = None;
        if self.progress.stable == version {
            return;
        }
        let reason = if self.is_legacy {
            "it is wanted now"
        } else {
            "the target changed to this version"
        };
        self.start(plan, version, reason);
    }

    fn start(&mut self, plan: Rollout, version: u64, reason: &str) {
        self.progress.number += 1;
        self.progress.current = Some(ActiveRollout {
            version,
            plan,
            step: None,
            since: self.at,
            is_paused: false,
            started_at: (!self.is_legacy).then_some(self.at),
        });
        self.record(Stage::Loading, reason, &Evidence::default());
    }

    /// Acts on the evidence, if it is for the current step.
    fn evaluate(
        &mut self,
        name: &str,
        number: u64,
        step: Option<u32>,
        evidence: &Evidence,
    ) -> Result<(), Rejection> {
        check_evidence(evidence)?;
        let current = self.current(name)?;
        if (self.progress.number, current.step) != (number, step) {
            let describe = |number, step: Option<u32>| {
                let step = step.map_or("loading".to_owned(), |step| format!("step {}", step + 1));
                format!("rollout {number}, {step}")
            };
            let found = describe(self.progress.number, current.step);
            return Err(conflict(
                "rollout of deployment",
                name,
                describe(number, step),
                found,
            ));
        }
        let verdict = if self.is_legacy {
            legacy::evaluate(current, evidence, self.at)
        } else {
            evaluate(current, evidence, self.at)
        };
        match verdict {
            Verdict::Wait(_) => {}
            Verdict::Advance(reason) => self.advance(&reason, evidence),
            Verdict::RollBack(reason) => self.end(Stage::RolledBack, &reason, evidence),
        }
        Ok(())
    }

    /// Sends all traffic to version `to`, and keeps `from` out.
    fn revert(&mut self, from: u64, to: u64, reason: &str) -> Result<(), Rejection> {
        check_text("reason", reason)?;
        ensure(to > 0 && to != from, "version", || {
            format!("{to} is not a version to return to from version {from}")
        })?;
        if (self.progress.stable, self.progress.rolled_back) != (to, Some(from)) {
            self.record_for(from, Stage::RolledBack, reason, &Evidence::default());
            self.progress.stable = to;
            self.progress.rolled_back = Some(from);
            self.progress.current = None;
        }
        Ok(())
    }

    /// Sends all traffic to the rolled-back version.
    fn undo_revert(&mut self, name: &str, reason: &str) -> Result<(), Rejection> {
        check_text("reason", reason)?;
        let missing = || {
            wrong_state(
                "deployment",
                name,
                "not rolled back",
                "there is no version to promote",
            )
        };
        self.progress.stable = self.progress.rolled_back.take().ok_or_else(missing)?;
        self.record_for(
            self.progress.stable,
            Stage::Promoted,
            reason,
            &Evidence::default(),
        );
        Ok(())
    }

    /// Applies a manual action.
    fn apply_action(
        &mut self,
        name: &str,
        plan: Option<Rollout>,
        order: ManualAction,
        reason: &str,
        evidence: &Evidence,
    ) -> Result<(), Rejection> {
        check_text("reason", reason)?;
        check_evidence(evidence)?;
        if order == ManualAction::Retry {
            let hint = "only a version that was rolled back is tried again";
            let no_version = || wrong_state("deployment", name, "without such a version", hint);
            let version = self.progress.rolled_back.take().ok_or_else(no_version)?;
            // Below cluster version 3, the driver starts the rollout with its next check.
            if let Some(plan) = plan
                && !self.is_legacy
            {
                self.start(plan, version, reason);
            }
            return Ok(());
        }
        let current = self.current(name)?;
        let is_loading = current.step.is_none();
        let promotion = self.promotion_reason(current, reason, evidence);
        match order {
            ManualAction::Pause | ManualAction::Resume => {
                self.pause(order == ManualAction::Pause, reason, evidence)
            }
            ManualAction::Promote if is_loading => {
                let hint = "wait until its first step, or promote it fully";
                return Err(wrong_state("rollout of deployment", name, "loading", hint));
            }
            ManualAction::Promote => self.advance(&promotion, evidence),
            ManualAction::PromoteFully => self.end(Stage::Promoted, &promotion, evidence),
            ManualAction::Abort => self.end(Stage::RolledBack, reason, evidence),
            ManualAction::Retry => {}
        }
        Ok(())
    }

    /// The reason for a manual promotion, with the quality limits that it overrides.
    fn promotion_reason(&self, current: &ActiveRollout, reason: &str, evidence: &Evidence) -> String {
        let describe = |it: &Comparison| format!("`{}` ({})", it.metric, it.outcome.name());
        let unmet: Vec<String> = current.plan.limits.unmet(evidence).iter().map(describe).collect();
        if self.is_legacy || unmet.is_empty() {
            reason.to_owned()
        } else {
            format!("{reason}; overrides the evidence on {}", unmet.join(", "))
        }
    }

    fn current(&self, name: &str) -> Result<&ActiveRollout, Rejection> {
        self.progress.current.as_ref().ok_or_else(|| {
            let state = format!("served by version {} alone", self.progress.stable);
            wrong_state("deployment", name, state, "there is no rollout to move")
        })
    }

    fn pause(&mut self, is_paused: bool, reason: &str, evidence: &Evidence) {
        let Some(current) = self.progress.current.as_mut() else {
            return;
        };
        if current.is_paused == is_paused {
            return;
        }
        current.is_paused = is_paused;
        let to = match (is_paused, current.step) {
            (true, _) => Stage::Paused,
            (false, None) => Stage::Loading,
            (false, Some(step)) => Stage::Step(step),
        };
        self.record(to, reason, evidence);
    }

    /// Begins the next step, or ends the rollout after the last one.
    fn advance(&mut self, reason: &str, evidence: &Evidence) {
        let Some(current) = self.progress.current.as_mut() else {
            return;
        };
        let next = current.step.map_or(0, |step| step + 1);
        if next as usize >= current.plan.steps.len() {
            return self.end(Stage::Promoted, reason, evidence);
        }
        current.step = Some(next);
        current.since = self.at;
        current.is_paused = false;
        self.record(Stage::Step(next), reason, evidence);
    }

    fn end(&mut self, to: Stage, reason: &str, evidence: &Evidence) {
        self.record(to, reason, evidence);
        if let Some(ActiveRollout { version, .. }) = self.progress.current.take() {
            match to {
                Stage::Promoted => self.progress.stable = version,
                Stage::RolledBack | Stage::Loading | Stage::Step(_) | Stage::Paused => {
                    self.progress.rolled_back = Some(version);
                }
            }
        }
    }

    /// Appends a transition to the history.
    fn record(&mut self, to: Stage, reason: &str, evidence: &Evidence) {
        let version = self
            .progress
            .current
            .as_ref()
            .map_or(0, |current| current.version);
        self.record_for(version, to, reason, evidence);
    }

    fn record_for(&mut self, version: u64, to: Stage, reason: &str, evidence: &Evidence) {
        let history = &mut self.progress.history;
        if history.len() >= TRANSITION_HISTORY_MAX {
            history.remove(0);
        }
        history.push(RolloutTransition {
            at: self.at,
            number: self.progress.number,
            version,
            to,
            reason: reason.to_owned(),
            by: self.by.to_owned(),
            evidence: evidence.clone(),
        });
    }
}
