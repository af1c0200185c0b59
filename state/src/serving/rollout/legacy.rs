//! Evaluates a rollout as cluster version 2 does. The decisions and their wording are frozen, so that old logs replay identically.

use super::evaluation::decimal;
use super::{ActiveRollout, Evidence, LOADING_TIMEOUT_MICROS, Limits, PPM_SCALE, Step, Verdict};
use crate::id::Timestamp;
use crate::time_span::format_time_span;

/// Evaluates a rollout on the current step's evidence, ignoring its comparisons.
pub fn evaluate(current: &ActiveRollout, evidence: &Evidence, now: Timestamp) -> Verdict {
    if current.is_paused {
        return Verdict::Wait("it is paused".to_owned());
    }
    let Some(step) = current.step() else {
        return evaluate_loading(current, evidence, now);
    };
    let limits = &current.plan.limits;
    if let Some(reason) = limits.exceeded(step, evidence) {
        return Verdict::RollBack(reason);
    }
    if let Some(reason) = limits.missing_evidence(step, evidence) {
        return Verdict::Wait(reason);
    }
    match step.hold_micros {
        None => Verdict::Wait("the step ends when somebody promotes the new version".to_owned()),
        Some(hold) if now < current.since.plus_micros(hold) => {
            Verdict::Wait(format!("the step lasts {}", format_time_span(hold)))
        }
        Some(_) => Verdict::Advance("nothing speaks against it".to_owned()),
    }
}

fn evaluate_loading(current: &ActiveRollout, evidence: &Evidence, now: Timestamp) -> Verdict {
    if evidence.is_loaded {
        return Verdict::Advance("all nodes have loaded it".to_owned());
    }
    let reason = match evidence.fault.as_str() {
        "" => "not all nodes have loaded it",
        fault => fault,
    };
    if now < current.since.plus_micros(LOADING_TIMEOUT_MICROS) {
        return Verdict::Wait(reason.to_owned());
    }
    let limit = format_time_span(LOADING_TIMEOUT_MICROS);
    Verdict::RollBack(format!("after {limit}: {reason}"))
}

impl Limits {
    /// Describes the exceeded limit, if any. Sums only grow, so this fails early if a limit would be exceeded even with perfect
    /// results up to the minimum request count.
    fn exceeded(&self, step: &Step, evidence: &Evidence) -> Option<String> {
        let Evidence {
            asked: requests,
            failed,
            rows,
            difference,
            micros,
            ..
        } = evidence;
        let exceeds = |sum: u64, limit: u64, count: u64| {
            u128::from(sum) > u128::from(limit) * u128::from(count.max(self.requests_min))
        };
        let allowed = u64::from(self.errors);
        if u128::from(*failed) * u128::from(PPM_SCALE)
            > u128::from(allowed) * u128::from((*requests).max(self.requests_min))
        {
            return Some(format!(
                "it has failed {failed} of {requests} requests that the version before has answered; the limit is {}",
                decimal(allowed)
            ));
        }
        if let Some(limit) = self
            .difference
            .filter(|limit| exceeds(*difference, *limit, *rows))
        {
            return Some(format!(
                "its answers differ by {} on average over {rows} rows; the limit is {}",
                decimal(difference / (*rows).max(1)),
                decimal(limit)
            ));
        }
        if let Some(limit) = self
            .latency_micros
            .filter(|limit| exceeds(*micros, *limit, *requests))
        {
            return Some(format!(
                "it takes {} us on average over {requests} requests; the limit is {limit} us",
                micros / (*requests).max(1)
            ));
        }
        let (loss, quality) = self.auc_loss.zip(evidence.quality)?;
        let is_worse = quality.auc.saturating_add(loss) < quality.auc_before;
        (step.is_split() && quality.labels >= self.labels_min && is_worse).then(|| {
            format!(
                "its area under the ROC curve is {}, that of the version before {}; the limit is a loss of {}",
                decimal(quality.auc.into()),
                decimal(quality.auc_before.into()),
                decimal(loss.into())
            )
        })
    }

    /// Describes the evidence still needed before the step can end.
    fn missing_evidence(&self, step: &Step, evidence: &Evidence) -> Option<String> {
        if evidence.asked < self.requests_min {
            return Some(format!(
                "both versions were asked {} of {} requests",
                evidence.asked, self.requests_min
            ));
        }
        let labels = evidence.quality.map_or(0, |quality| quality.labels);
        let needs_labels = self.auc_loss.is_some() && step.is_split();
        (needs_labels && labels < self.labels_min).then(|| {
            format!(
                "{labels} of {} labels have come for each version",
                self.labels_min
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::serving::rollout::{Quality, Rollout};
    use crate::time_span::{MINUTE, SECOND};

    const LIMITS: Limits = Limits {
        requests_min: 100,
        errors: 10_000,
        latency_micros: Some(5_000),
        difference: Some(100_000),
        auc_loss: Some(20_000),
        labels_min: 50,
        days_min: None,
        quality: BTreeMap::new(),
    };

    /// A rollout that has been at this step for a minute.
    fn at(step: Option<Step>) -> ActiveRollout {
        ActiveRollout {
            version: 2,
            plan: Rollout {
                steps: step.into_iter().collect(),
                limits: LIMITS,
                by: Vec::new(),
            },
            step: step.map(|_| 0),
            since: Timestamp::from_micros(0),
            is_paused: false,
            started_at: None,
        }
    }

    fn canary(share: u32) -> ActiveRollout {
        let hold_micros = Some(30 * SECOND);
        at(Some(Step { share, hold_micros }))
    }

    fn good() -> Evidence {
        Evidence {
            is_loaded: true,
            asked: 200,
            failed: 1,
            rows: 200,
            difference: 200 * 50_000,
            micros: 200 * 900,
            quality: Some(Quality {
                labels: 60,
                auc: 800_000,
                auc_before: 810_000,
            }),
            ..Evidence::default()
        }
    }

    fn verdict_for(current: &ActiveRollout, evidence: &Evidence) -> Verdict {
        evaluate(current, evidence, Timestamp::from_micros(MINUTE))
    }

    #[track_caller]
    fn assert_rolls_back(evidence: &Evidence, expected: &str) {
        match verdict_for(&canary(50_000), evidence) {
            Verdict::RollBack(reason) => assert!(reason.contains(expected), "no `{expected}` in `{reason}`"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn healthy_step_advances_after_its_hold_time() {
        assert!(matches!(
            verdict_for(&canary(50_000), &good()),
            Verdict::Advance(_)
        ));
        let early = evaluate(&canary(50_000), &good(), Timestamp::from_micros(SECOND));
        assert_eq!(early, Verdict::Wait("the step lasts 30s".to_owned()));
    }

    #[test]
    fn each_limit_triggers_a_rollback_with_a_reason() {
        let healthy = good();
        assert_rolls_back(
            &Evidence {
                failed: 3,
                ..healthy.clone()
            },
            "failed 3 of 200 requests",
        );
        let difference = 200 * 100_001;
        assert_rolls_back(
            &Evidence {
                difference,
                ..healthy.clone()
            },
            "the limit is 0.1",
        );
        assert_rolls_back(
            &Evidence {
                micros: 200 * 5_001,
                ..healthy.clone()
            },
            "takes 5001 us",
        );
        let quality = Some(Quality {
            labels: 50,
            auc: 789_999,
            auc_before: 810_000,
        });
        assert_rolls_back(
            &Evidence { quality, ..healthy },
            "is 0.789999, that of the version before 0.81",
        );
    }

    #[test]
    fn broken_version_rolls_back_before_the_minimum_request_count() {
        let few = |failed| Evidence {
            asked: 2,
            failed,
            ..Evidence::default()
        };
        assert!(
            matches!(verdict_for(&canary(50_000), &few(1)), Verdict::Wait(_)),
            "it may still pass"
        );
        assert_rolls_back(&few(2), "failed 2 of 2");
    }

    #[test]
    fn nothing_is_decided_without_evidence() {
        let waits = |evidence: Evidence, expected: &str| match verdict_for(&canary(50_000), &evidence) {
            Verdict::Wait(reason) => assert!(reason.contains(expected), "no `{expected}` in `{reason}`"),
            other => panic!("{other:?}"),
        };
        waits(Evidence { asked: 99, ..good() }, "99 of 100 requests");
        waits(
            Evidence {
                quality: None,
                ..good()
            },
            "0 of 50 labels",
        );
        // In shadow mode, the candidate serves no predictions that could be labeled.
        let shadow = verdict_for(
            &canary(0),
            &Evidence {
                quality: None,
                ..good()
            },
        );
        assert!(matches!(shadow, Verdict::Advance(_)), "{shadow:?}");
    }

    #[test]
    fn open_ended_and_paused_steps_wait_for_manual_action() {
        let open = at(Some(Step {
            share: 500_000,
            hold_micros: None,
        }));
        assert!(matches!(verdict_for(&open, &good()), Verdict::Wait(_)));
        let paused = ActiveRollout {
            is_paused: true,
            ..canary(50_000)
        };
        let bad = Evidence {
            failed: 200,
            ..good()
        };
        assert_eq!(
            verdict_for(&paused, &bad),
            Verdict::Wait("it is paused".to_owned())
        );
    }

    #[test]
    fn unloadable_version_rolls_back_after_the_timeout() {
        let loading = at(None);
        let fault = "its file is damaged".to_owned();
        let evidence = Evidence {
            fault: fault.clone(),
            ..Evidence::default()
        };
        assert_eq!(verdict_for(&loading, &evidence), Verdict::Wait(fault));
        let later = evaluate(
            &loading,
            &evidence,
            Timestamp::from_micros(LOADING_TIMEOUT_MICROS),
        );
        assert_eq!(
            later,
            Verdict::RollBack("after 10m: its file is damaged".to_owned())
        );
        assert!(matches!(verdict_for(&loading, &good()), Verdict::Advance(_)));
    }
}
