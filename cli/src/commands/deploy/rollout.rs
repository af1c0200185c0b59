//! The steps of a rollout on the command line: `0:10m,0.05:30m,0.5`.

use covey_cli_core::error::CliError;
use covey_cli_core::output::Card;
use covey_definitions::normalize_rollout as normalize;
use covey_proto::v1;
use covey_proto::v1::rollout::Step;
use covey_state::TimeSpan;

/// Parses the steps into a rollout with default limits.
pub(super) fn steps(text: &str) -> Result<v1::Rollout, CliError> {
    let invalid =
        |reason: String| CliError::usage(reason, "see `covey deploy --help`, or declare it in YAML");
    let step = |text: &str| {
        let (share, duration) = match text.split_once(':') {
            Some((share, duration)) => (share, Some(duration)),
            None => (text, None),
        };
        let share = share
            .parse()
            .map_err(|_| format!("`{share}` is not a share such as 0.05"))?;
        let duration = duration.map(str::parse::<TimeSpan>).transpose()?;
        Ok::<_, String>(Step {
            share,
            hold_micros: duration.map(TimeSpan::micros),
        })
    };
    let steps = text
        .split(',')
        .map(step)
        .collect::<Result<_, _>>()
        .map_err(invalid)?;
    normalize(v1::Rollout {
        steps,
        ..v1::Rollout::default()
    })
    .map_err(invalid)
}

/// Sets the minimum number of days of a deployment's quality limits.
pub(super) fn set_days_min(spec: &mut v1::DeploymentSpec, days: u32) -> Result<(), CliError> {
    let limits = spec.rollout.as_mut().and_then(|rollout| rollout.limits.as_mut());
    let Some(limits) = limits.filter(|it| days == 0 || it.auc_loss.is_some() || !it.quality.is_empty())
    else {
        return Err(CliError::usage(
            format!(
                "--rollout-days-min is {days}, but `{}` has no quality limit",
                spec.name
            ),
            "declare `rollout.limits.quality` in YAML",
        ));
    };
    limits.days_min = days;
    Ok(())
}

/// Adds the rollout, if any, to a deployment's card.
pub(super) fn add_to_card(card: Card, rollout: Option<&v1::Rollout>) -> Card {
    let Some(rollout) = rollout else {
        return card;
    };
    let step = |step: &Step| match step.hold_micros {
        Some(micros) => format!(
            "{}:{}",
            step.share,
            covey_state::time_span::format_time_span(micros)
        ),
        None => step.share.to_string(),
    };
    card.with("rollout", rollout.steps.iter().map(step).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_parse_with_optional_durations() {
        let steps = steps("0:10m,0.05:30m,0.5").unwrap().steps;
        let all: Vec<(f64, Option<i64>)> = steps.iter().map(|step| (step.share, step.hold_micros)).collect();
        let minutes = |minutes: i64| Some(minutes * 60_000_000);
        assert_eq!(all, [(0.0, minutes(10)), (0.05, minutes(30)), (0.5, None)]);
        for invalid in ["", "5 %", "0.1:soon", "1.5:1m"] {
            assert!(super::steps(invalid).is_err(), "{invalid}");
        }
    }
}
