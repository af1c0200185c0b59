//! Evaluates a rollout against its evidence. Pure, with integer arithmetic only.

use super::{Current, Evidence, Limits, Step, WHOLE};
use crate::id::Timestamp;
use crate::window::{MINUTE, window_text};

/// How long nodes may take to load a new version, in microseconds.
pub const LOADING_LIMIT_MICROS: i64 = 10 * MINUTE;

/// The result of an evaluation, with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The rollout stays where it is.
    Wait(String),
    /// The step is complete: start the next one, or promote the candidate.
    GoOn(String),
    /// Return all traffic to the previous version.
    RollBack(String),
}

/// Evaluates a rollout on the current step's evidence.
pub fn judge(current: &Current, evidence: &Evidence, now: Timestamp) -> Verdict {
    if current.is_paused {
        return Verdict::Wait("it is paused".to_owned());
    }
    let Some(step) = current.step() else {
        return judge_loading(current, evidence, now);
    };
    let limits = &current.plan.limits;
    if let Some(reason) = limits.exceeded(step, evidence) {
        return Verdict::RollBack(reason);
    }
    if let Some(reason) = limits.lacking(step, evidence) {
        return Verdict::Wait(reason);
    }
    match step.hold_micros {
        None => Verdict::Wait("the step ends when somebody promotes the new version".to_owned()),
        Some(hold) if now < current.since.plus_micros(hold) => {
            Verdict::Wait(format!("the step lasts {}", window_text(hold)))
        }
        Some(_) => Verdict::GoOn("nothing speaks against it".to_owned()),
    }
}

fn judge_loading(current: &Current, evidence: &Evidence, now: Timestamp) -> Verdict {
    if evidence.is_loaded {
        return Verdict::GoOn("all nodes have loaded it".to_owned());
    }
    let reason = match evidence.fault.as_str() {
        "" => "not all nodes have loaded it",
        fault => fault,
    };
    if now < current.since.plus_micros(LOADING_LIMIT_MICROS) {
        return Verdict::Wait(reason.to_owned());
    }
    let limit = window_text(LOADING_LIMIT_MICROS);
    Verdict::RollBack(format!("after {limit}: {reason}"))
}

impl Limits {
    /// Describes the exceeded limit, if any. Sums only grow, so this fails early if a limit would be exceeded even with perfect
    /// results up to the minimum request count.
    fn exceeded(&self, step: &Step, evidence: &Evidence) -> Option<String> {
        let Evidence {
            asked,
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
        if u128::from(*failed) * u128::from(WHOLE)
            > u128::from(allowed) * u128::from((*asked).max(self.requests_min))
        {
            return Some(format!(
                "it has failed {failed} of {asked} requests that the version before has answered; the limit is {}",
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
            .filter(|limit| exceeds(*micros, *limit, *asked))
        {
            return Some(format!(
                "it takes {} us on average over {asked} requests; the limit is {limit} us",
                micros / (*asked).max(1)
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
    fn lacking(&self, step: &Step, evidence: &Evidence) -> Option<String> {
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

/// Formats millionths as a decimal, such as 0.05.
fn decimal(millionths: u64) -> String {
    let whole = u64::from(WHOLE);
    let text = format!("{}.{:06}", millionths / whole, millionths % whole);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rollout::{Quality, Rollout};
    use crate::window::SECOND;

    const LIMITS: Limits = Limits {
        requests_min: 100,
        errors: 10_000,
        latency_micros: Some(5_000),
        difference: Some(100_000),
        auc_loss: Some(20_000),
        labels_min: 50,
    };

    /// A rollout that has been at this step for a minute.
    fn at(step: Option<Step>) -> Current {
        Current {
            version: 2,
            plan: Rollout {
                steps: step.into_iter().collect(),
                limits: LIMITS,
                by: Vec::new(),
            },
            step: step.map(|_| 0),
            since: Timestamp::from_micros(0),
            is_paused: false,
        }
    }

    fn canary(share: u32) -> Current {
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

    fn judged(current: &Current, evidence: &Evidence) -> Verdict {
        judge(current, evidence, Timestamp::from_micros(MINUTE))
    }

    #[track_caller]
    fn goes_back(evidence: &Evidence, told: &str) {
        match judged(&canary(50_000), evidence) {
            Verdict::RollBack(reason) => assert!(reason.contains(told), "no `{told}` in `{reason}`"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_step_that_is_over_and_went_well_is_followed_by_the_next() {
        assert!(matches!(judged(&canary(50_000), &good()), Verdict::GoOn(_)));
        let early = judge(&canary(50_000), &good(), Timestamp::from_micros(SECOND));
        assert_eq!(early, Verdict::Wait("the step lasts 30s".to_owned()));
    }

    #[test]
    fn each_limit_sends_a_version_back_and_says_why() {
        let sound = good();
        goes_back(
            &Evidence {
                failed: 3,
                ..sound.clone()
            },
            "failed 3 of 200 requests",
        );
        let difference = 200 * 100_001;
        goes_back(
            &Evidence {
                difference,
                ..sound.clone()
            },
            "the limit is 0.1",
        );
        goes_back(
            &Evidence {
                micros: 200 * 5_001,
                ..sound.clone()
            },
            "takes 5001 us",
        );
        let quality = Some(Quality {
            labels: 50,
            auc: 789_999,
            auc_before: 810_000,
        });
        goes_back(
            &Evidence { quality, ..sound },
            "is 0.789999, that of the version before 0.81",
        );
    }

    #[test]
    fn a_broken_version_goes_back_before_the_least_number_of_requests() {
        let few = |failed| Evidence {
            asked: 2,
            failed,
            ..Evidence::default()
        };
        assert!(
            matches!(judged(&canary(50_000), &few(1)), Verdict::Wait(_)),
            "it may still pass"
        );
        goes_back(&few(2), "failed 2 of 2");
    }

    #[test]
    fn nothing_is_decided_without_evidence() {
        let waits = |evidence: Evidence, told: &str| match judged(&canary(50_000), &evidence) {
            Verdict::Wait(reason) => assert!(reason.contains(told), "no `{told}` in `{reason}`"),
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
        let shadow = judged(
            &canary(0),
            &Evidence {
                quality: None,
                ..good()
            },
        );
        assert!(matches!(shadow, Verdict::GoOn(_)), "{shadow:?}");
    }

    #[test]
    fn people_end_steps_without_an_end_and_paused_ones() {
        let open = at(Some(Step {
            share: 500_000,
            hold_micros: None,
        }));
        assert!(matches!(judged(&open, &good()), Verdict::Wait(_)));
        let paused = Current {
            is_paused: true,
            ..canary(50_000)
        };
        let bad = Evidence {
            failed: 200,
            ..good()
        };
        assert_eq!(judged(&paused, &bad), Verdict::Wait("it is paused".to_owned()));
    }

    #[test]
    fn a_version_that_nodes_cannot_load_goes_back_after_a_while() {
        let loading = at(None);
        let fault = "its file is damaged".to_owned();
        let evidence = Evidence {
            fault: fault.clone(),
            ..Evidence::default()
        };
        assert_eq!(judged(&loading, &evidence), Verdict::Wait(fault));
        let later = judge(&loading, &evidence, Timestamp::from_micros(LOADING_LIMIT_MICROS));
        assert_eq!(
            later,
            Verdict::RollBack("after 10m: its file is damaged".to_owned())
        );
        assert!(matches!(judged(&loading, &good()), Verdict::GoOn(_)));
    }
}
