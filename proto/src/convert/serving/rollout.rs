//! Rollouts. Traffic shares and differences are floats on the wire and integer millionths in the domain.

use std::collections::BTreeMap;

use covey_state::serving::rollout::{
    Evidence, Limits, ManualAction, PPM_SCALE, Progress, Rollout, RolloutTransition, Stage, Step,
};

use crate::convert::{InvalidField, convert_all, try_convert_all};
use crate::v1;
use crate::v1::{rollout as wire, rollout_status as status};

/// Default minimum number of requests per step.
const REQUESTS_MIN_DEFAULT: u64 = 100;
/// Default maximum error rate, in millionths.
const ERRORS_DEFAULT: u32 = 10_000;
/// Default minimum number of labels per version.
const LABELS_MIN_DEFAULT: u64 = 200;

impl TryFrom<v1::Rollout> for Rollout {
    type Error = InvalidField;

    fn try_from(rollout: v1::Rollout) -> Result<Self, InvalidField> {
        let limits = Limits::try_from(rollout.limits.unwrap_or_default());
        Ok(Self {
            steps: try_convert_all(rollout.steps, "steps")?,
            limits: limits.map_err(|error| error.within("limits"))?,
            by: rollout.by,
        })
    }
}

impl From<Rollout> for v1::Rollout {
    fn from(rollout: Rollout) -> Self {
        Self {
            steps: convert_all(rollout.steps),
            limits: Some(rollout.limits.into()),
            by: rollout.by,
        }
    }
}

impl TryFrom<wire::Step> for Step {
    type Error = InvalidField;

    fn try_from(step: wire::Step) -> Result<Self, InvalidField> {
        Ok(Self {
            share: fraction_millionths("share", step.share)?,
            hold_micros: step.hold_micros,
        })
    }
}

impl From<Step> for wire::Step {
    fn from(step: Step) -> Self {
        Self {
            share: decimal(step.share.into()),
            hold_micros: step.hold_micros,
        }
    }
}

impl TryFrom<wire::Limits> for Limits {
    type Error = InvalidField;

    fn try_from(limits: wire::Limits) -> Result<Self, InvalidField> {
        let or_default = |number, default| if number == 0 { default } else { number };
        let errors = limits
            .errors
            .map(|errors| fraction_millionths("errors", errors))
            .transpose()?;
        let difference = limits
            .difference
            .map(|difference| millionths("difference", difference));
        let auc_loss = limits.auc_loss.map(|loss| fraction_millionths("auc_loss", loss));
        Ok(Self {
            requests_min: or_default(limits.requests_min, REQUESTS_MIN_DEFAULT),
            errors: errors.unwrap_or(ERRORS_DEFAULT),
            latency_micros: limits.latency_micros,
            difference: difference.transpose()?,
            auc_loss: auc_loss.transpose()?,
            labels_min: or_default(limits.labels_min, LABELS_MIN_DEFAULT),
            days_min: (limits.days_min > 0).then_some(limits.days_min),
            quality: tolerances(limits.quality)?,
        })
    }
}

impl From<Limits> for wire::Limits {
    fn from(limits: Limits) -> Self {
        Self {
            requests_min: limits.requests_min,
            errors: Some(decimal(limits.errors.into())),
            latency_micros: limits.latency_micros,
            difference: limits.difference.map(decimal),
            auc_loss: limits.auc_loss.map(|loss| decimal(loss.into())),
            labels_min: limits.labels_min,
            days_min: limits.days_min.unwrap_or(0),
            quality: limits
                .quality
                .into_iter()
                .map(|(metric, loss)| (metric, decimal(loss)))
                .collect(),
        }
    }
}

impl TryFrom<v1::steer_rollout_request::Order> for ManualAction {
    type Error = InvalidField;

    fn try_from(order: v1::steer_rollout_request::Order) -> Result<Self, InvalidField> {
        use v1::steer_rollout_request::Order as Wire;
        match order {
            Wire::Unspecified => Err(InvalidField::new("order", "it is missing")),
            Wire::Pause => Ok(Self::Pause),
            Wire::Resume => Ok(Self::Resume),
            Wire::Promote => Ok(Self::Promote),
            Wire::PromoteFully => Ok(Self::PromoteFully),
            Wire::Abort => Ok(Self::Abort),
            Wire::Retry => Ok(Self::Retry),
        }
    }
}

/// Converts the replicated state. The caller adds node-local data: the current step's evidence and what it is waiting for.
impl From<Progress> for v1::RolloutStatus {
    fn from(progress: Progress) -> Self {
        let last = progress.history.last().map(|transition| stage(transition.to));
        let (stage, _) = last.unwrap_or_default();
        let base = Self {
            stable: progress.stable,
            number: progress.number,
            stage,
            refused: progress.rolled_back.unwrap_or(0),
            history: convert_all(progress.history),
            ..Self::default()
        };
        let Some(current) = progress.current else {
            return base;
        };
        Self {
            candidate: current.version,
            step: current.step.map_or(0, |step| step + 1),
            steps: u32::try_from(current.plan.steps.len()).unwrap_or(u32::MAX),
            share: decimal(current.step().map_or(0, |step| step.share.into())),
            since_micros: current.since.micros(),
            ..base
        }
    }
}

impl From<RolloutTransition> for status::Move {
    fn from(transition: RolloutTransition) -> Self {
        let (to, step) = stage(transition.to);
        Self {
            at_micros: transition.at.micros(),
            number: transition.number,
            version: transition.version,
            to,
            step,
            reason: transition.reason,
            by: transition.by,
            evidence: Some(transition.evidence.into()),
        }
    }
}

impl From<Evidence> for status::Evidence {
    fn from(evidence: Evidence) -> Self {
        let quality = evidence.quality;
        let auc = |auc: Option<u32>| auc.map_or(0.0, |auc| decimal(auc.into()));
        Self {
            asked: evidence.asked,
            failed: evidence.failed,
            rows: evidence.rows,
            difference: decimal(evidence.difference / evidence.rows.max(1)),
            latency_micros: evidence.micros / evidence.asked.max(1),
            labels: quality.map_or(0, |quality| quality.labels),
            auc: auc(quality.map(|quality| quality.auc)),
            auc_before: auc(quality.map(|quality| quality.auc_before)),
            fault: evidence.fault,
            comparisons: convert_all(evidence.comparisons),
        }
    }
}

/// The name of a stage, and the number of the step if it is one.
fn stage(stage: Stage) -> (String, u32) {
    let (name, step) = match stage {
        Stage::Loading => ("loading", 0),
        Stage::Step(step) => ("step", step + 1),
        Stage::Paused => ("paused", 0),
        Stage::Promoted => ("promoted", 0),
        Stage::RolledBack => ("rolled_back", 0),
    };
    (name.to_owned(), step)
}

/// Converts a fixed-point value to a float.
#[allow(
    clippy::cast_precision_loss,
    reason = "exact for typical values; larger ones are only displayed"
)]
pub(super) fn from_fixed_point(parts: u64, scale: f64) -> f64 {
    parts as f64 / scale
}

fn decimal(millionths: u64) -> f64 {
    from_fixed_point(millionths, f64::from(PPM_SCALE))
}

/// Converts a float to millionths.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "checked to be non-negative, and the cast saturates"
)]
pub(super) fn millionths(field: &str, number: f64) -> Result<u64, InvalidField> {
    if number.is_finite() && number >= 0.0 {
        Ok((number * f64::from(PPM_SCALE)).round() as u64)
    } else {
        Err(InvalidField::new(
            field,
            format!("{number} is not a finite, non-negative number"),
        ))
    }
}

/// Converts the tolerated loss of each metric to millionths.
fn tolerances(losses: BTreeMap<String, f64>) -> Result<BTreeMap<String, u64>, InvalidField> {
    let convert = |(metric, loss): (String, f64)| {
        let field = format!("quality.{metric}");
        let parts = millionths(&field, loss)?;
        if (parts == 0 && loss > 0.0) || parts == u64::MAX {
            let reason = format!("{loss} is neither 0 nor a number from 0.000001 to 1e13");
            return Err(InvalidField::new(field.as_str(), reason));
        }
        Ok((metric, parts))
    };
    losses.into_iter().map(convert).collect()
}

/// Converts a fraction from 0 to 1 to millionths.
fn fraction_millionths(field: &str, number: f64) -> Result<u32, InvalidField> {
    let part = u32::try_from(millionths(field, number)?).ok();
    let in_range = part.filter(|part| *part <= PPM_SCALE);
    in_range.ok_or_else(|| InvalidField::new(field, format!("{number} is not a number from 0 to 1")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_rollout() -> v1::Rollout {
        let step = |share, hold_micros| wire::Step { share, hold_micros };
        v1::Rollout {
            steps: vec![step(0.0, Some(7)), step(0.05, Some(7)), step(0.5, None)],
            ..v1::Rollout::default()
        }
    }

    #[test]
    fn rollouts_round_trip() {
        let rollout = Rollout::try_from(sample_rollout()).unwrap();
        assert_eq!(
            (rollout.steps[1].share, rollout.limits.requests_min),
            (50_000, 100)
        );
        let wire = v1::Rollout::from(rollout.clone());
        assert_eq!(wire.steps, sample_rollout().steps, "shares round-trip exactly");
        assert_eq!(Rollout::try_from(wire), Ok(rollout));
    }

    #[test]
    fn quality_limits_round_trip_and_are_never_rounded_to_zero() {
        let convert = |loss: f64| {
            Limits::try_from(wire::Limits {
                quality: [("mae".to_owned(), loss)].into(),
                ..wire::Limits::default()
            })
        };
        assert_eq!(wire::Limits::from(convert(2.5).unwrap()).quality["mae"], 2.5);
        for loss in [-1.0, 1e-9, 1e20, f64::NAN] {
            assert_eq!(convert(loss).unwrap_err().field, "quality.mae");
        }
    }

    #[test]
    fn invalid_share_is_rejected_with_its_path() {
        for share in [-0.1, 1.5, f64::NAN] {
            let mut rollout = sample_rollout();
            rollout.steps[1].share = share;
            assert_eq!(Rollout::try_from(rollout).unwrap_err().field, "steps[1].share");
        }
        let mut rollout = sample_rollout();
        rollout.limits = Some(wire::Limits {
            auc_loss: Some(2.0),
            ..wire::Limits::default()
        });
        assert_eq!(Rollout::try_from(rollout).unwrap_err().field, "limits.auc_loss");
    }
}
