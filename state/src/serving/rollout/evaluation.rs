//! Evaluates a rollout against its evidence, since cluster version 3. Pure, with integer arithmetic only.

use super::{ActiveRollout, Evidence, Limits, PPM_SCALE};
use crate::id::Timestamp;
use crate::serving::comparison::{Comparison, Outcome};
use crate::time_span::{MINUTE, format_time_span};

/// How long nodes may take to load a new version, in microseconds.
pub const LOADING_TIMEOUT_MICROS: i64 = 10 * MINUTE;

/// The result of an evaluation, with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The rollout stays where it is.
    Wait(String),
    /// The step is complete: start the next one, or promote the candidate.
    Advance(String),
    /// Return all traffic to the previous version.
    RollBack(String),
}

/// Evaluates a rollout on the current step's evidence.
pub fn evaluate(current: &ActiveRollout, evidence: &Evidence, now: Timestamp) -> Verdict {
    if current.is_paused {
        return Verdict::Wait("the rollout is paused".to_owned());
    }
    let Some(step) = current.step() else {
        return evaluate_loading(current, evidence, now);
    };
    let limits = &current.plan.limits;
    let unmet = limits.unmet(evidence);
    let failed = unmet
        .iter()
        .find(|comparison| comparison.outcome == Outcome::Fail);
    let failed = failed.map(|comparison| comparison.reason.clone());
    if let Some(reason) = exceeded(limits, evidence).or(failed) {
        return Verdict::RollBack(reason);
    }
    if evidence.asked < limits.requests_min {
        return Verdict::Wait(format!(
            "both versions have handled {} of {} requests",
            evidence.asked, limits.requests_min
        ));
    }
    if !unmet.is_empty() {
        let reasons: Vec<&str> = unmet
            .iter()
            .map(|comparison| comparison.reason.as_str())
            .collect();
        return Verdict::Wait(reasons.join("; "));
    }
    match step.hold_micros {
        None => Verdict::Wait("the step ends with a manual promotion".to_owned()),
        Some(hold) if now < current.since.plus_micros(hold) => {
            Verdict::Wait(format!("the step lasts {}", format_time_span(hold)))
        }
        Some(_) => Verdict::Advance("the new version met all limits".to_owned()),
    }
}

impl Limits {
    /// The comparisons of the quality limits that have not passed. A limit without a comparison has insufficient evidence.
    pub fn unmet(&self, evidence: &Evidence) -> Vec<Comparison> {
        let comparison = |(metric, _): (&str, u64)| {
            let found = evidence
                .comparisons
                .iter()
                .find(|comparison| comparison.metric == metric);
            let missing = || Comparison::unavailable(metric, 0, "no labels have been evaluated yet");
            found.cloned().unwrap_or_else(missing)
        };
        let comparisons = self.tolerances().map(comparison);
        comparisons
            .filter(|comparison| comparison.outcome != Outcome::Pass)
            .collect()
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

/// Describes the exceeded limit on errors, difference or latency, if any. Sums only grow, so this fails early if a limit would be
/// exceeded even with perfect results up to the minimum request count.
fn exceeded(limits: &Limits, evidence: &Evidence) -> Option<String> {
    let requests = evidence.asked;
    let rows = evidence.rows;
    let exceeds = |sum: u128, limit: u64, count: u64| {
        sum > u128::from(limit) * u128::from(count.max(limits.requests_min))
    };
    let failed = u128::from(evidence.failed) * u128::from(PPM_SCALE);
    if exceeds(failed, limits.errors.into(), requests) {
        return Some(format!(
            "the new version failed {} of {requests} requests that the stable version served; the limit is {}",
            evidence.failed,
            decimal(limits.errors.into())
        ));
    }
    if let Some(limit) = limits.difference
        && exceeds(evidence.difference.into(), limit, rows)
    {
        return Some(format!(
            "the predictions differ by {} on average over {rows} rows; the limit is {}",
            decimal(evidence.difference / rows.max(1)),
            decimal(limit)
        ));
    }
    let limit = limits.latency_micros?;
    exceeds(evidence.micros.into(), limit, requests).then(|| {
        format!(
            "the new version's mean latency is {} us over {requests} requests; the limit is {limit} us",
            evidence.micros / requests.max(1)
        )
    })
}

/// Formats millionths as a decimal, such as 0.05.
pub(super) fn decimal(millionths: u64) -> String {
    let whole = u64::from(PPM_SCALE);
    let text = format!("{}.{:06}", millionths / whole, millionths % whole);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serving::rollout::{Rollout, Step};
    use crate::time_span::SECOND;

    fn at_share(share: u32) -> ActiveRollout {
        let limits = Limits {
            requests_min: 100,
            errors: 10_000,
            latency_micros: Some(5_000),
            difference: Some(100_000),
            auc_loss: Some(20_000),
            labels_min: 50,
            days_min: None,
            quality: [("log_loss".to_owned(), 10_000)].into(),
        };
        let hold_micros = Some(30 * SECOND);
        ActiveRollout {
            version: 2,
            plan: Rollout {
                steps: vec![Step { share, hold_micros }],
                limits,
                by: Vec::new(),
            },
            step: Some(0),
            since: Timestamp::from_micros(0),
            is_paused: false,
            started_at: None,
        }
    }

    /// Evidence that is exactly at the limits, with these outcomes for AUC and log loss.
    fn evidence(outcomes: &[Outcome]) -> Evidence {
        let comparison = |(metric, outcome): (&str, &Outcome)| Comparison {
            outcome: *outcome,
            reason: format!("{metric}: {}", outcome.name()),
            ..Comparison::unavailable(metric, 60, "")
        };
        Evidence {
            asked: 200,
            failed: 2,
            rows: 200,
            difference: 200 * 100_000,
            micros: 200 * 5_000,
            comparisons: ["auc", "log_loss"]
                .into_iter()
                .zip(outcomes)
                .map(comparison)
                .collect(),
            ..Evidence::default()
        }
    }

    fn verdict(share: u32, evidence: &Evidence) -> Verdict {
        evaluate(&at_share(share), evidence, Timestamp::from_micros(MINUTE))
    }

    #[test]
    fn every_kind_of_step_advances_only_if_all_quality_limits_pass() {
        use Outcome::{Fail, Insufficient, Pass};
        for share in [0, 50_000, PPM_SCALE] {
            let after = |outcomes: &[Outcome]| verdict(share, &evidence(outcomes));
            assert!(matches!(after(&[Pass, Pass]), Verdict::Advance(_)));
            assert_eq!(
                after(&[Insufficient, Pass]),
                Verdict::Wait("auc: insufficient".to_owned())
            );
            assert_eq!(
                after(&[Insufficient, Fail]),
                Verdict::RollBack("log_loss: fail".to_owned())
            );
            assert!(matches!(after(&[Pass]), Verdict::Wait(reason) if reason.contains("`log_loss`")));
        }
    }

    #[test]
    fn a_step_also_waits_for_its_requests_and_its_duration() {
        let passed = evidence(&[Outcome::Pass; 2]);
        let early = evaluate(&at_share(0), &passed, Timestamp::from_micros(SECOND));
        assert_eq!(early, Verdict::Wait("the step lasts 30s".to_owned()));
        let few = Evidence {
            asked: 99,
            comparisons: passed.comparisons,
            ..Evidence::default()
        };
        assert!(matches!(verdict(0, &few), Verdict::Wait(reason) if reason.contains("99 of 100 requests")));
    }

    #[test]
    fn each_request_limit_triggers_a_rollback_without_labels() {
        type Change = fn(&mut Evidence);
        let cases: [(Change, &str); 3] = [
            (|evidence| evidence.failed += 1, "failed 3 of 200 requests"),
            (|evidence| evidence.difference += 200, "differ by 0.100001"),
            (|evidence| evidence.micros += 200, "latency is 5001 us"),
        ];
        for (change, expected) in cases {
            let mut evidence = evidence(&[]);
            change(&mut evidence);
            let found = verdict(50_000, &evidence);
            assert!(
                matches!(&found, Verdict::RollBack(reason) if reason.contains(expected)),
                "{found:?}"
            );
        }
    }
}
