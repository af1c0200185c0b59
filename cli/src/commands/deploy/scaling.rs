//! Command-line syntax for autoscaling: `0..20:queue_ms=5`.

use covey_cli_core::error::CliError;
use covey_cli_core::output::Card;
use covey_definitions::scaling_micros as micros;
use covey_proto::v1;
use covey_proto::v1::scaling::Target;
use covey_state::time_span::format_time_span;

/// Parses the limits and the target.
pub(super) fn parse(text: &str) -> Result<v1::Scaling, CliError> {
    let invalid = |reason: String| CliError::usage(reason, "use the form 0..20:queue_ms=5");
    let parts = text.split_once(':').and_then(|(limits, target)| {
        let (min, max) = limits.split_once("..")?;
        let (name, number) = target.split_once('=')?;
        let number: f64 = number.parse().ok()?;
        Some((min.parse().ok()?, max.parse().ok()?, name, number))
    });
    let (min, max, name, number) =
        parts.ok_or_else(|| invalid(format!("`{text}` must have both limits and a target")))?;
    let target = match name {
        "queue_ms" => Target::QueueMicros(micros(number).map_err(invalid)?),
        "latency_ms" => Target::LatencyMicros(micros(number).map_err(invalid)?),
        "in_flight" => Target::InFlight(number),
        "cpu" | "processor" => Target::Processor(number),
        other => {
            return Err(invalid(format!(
                "`{other}` is neither queue_ms, latency_ms, in_flight nor cpu"
            )));
        }
    };
    Ok(v1::Scaling {
        min,
        max,
        target: Some(target),
        calm_micros: None,
    })
}

/// Adds the autoscaling limits and history, if any, to a deployment's card.
pub(super) fn add_to_card(card: Card, scaling: Option<&v1::Scaling>, scaled: Option<&v1::Scaled>) -> Card {
    let Some(scaling) = scaling else {
        return card;
    };
    let time = |micros: u64| format!("{} ms", micros as f64 / 1e3);
    let target = match &scaling.target {
        Some(Target::QueueMicros(micros)) => format!("{} in the queue", time(*micros)),
        Some(Target::LatencyMicros(micros)) => format!("{} for an answer", time(*micros)),
        Some(Target::InFlight(requests)) => format!("{requests} in flight"),
        Some(Target::Processor(share)) => format!("{share} of a CPU"),
        None => String::new(),
    };
    let card = card
        .with("fewest and most", format!("{}..{}", scaling.min, scaling.max))
        .with("target of each", target)
        .with("calm", format_time_span(scaling.calm_micros.unwrap_or_default()));
    let changes = scaled.map(|scaled| scaled.history.as_slice()).unwrap_or_default();
    let change = |change: &v1::scaled::Change| format!("{}: {}", change.replicas, change.reason);
    match changes {
        [] => card,
        changes => card.with("changes", changes.iter().map(change).collect::<Vec<_>>()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_and_processor_are_the_same_target() {
        for text in ["1..3:cpu=0.5", "1..3:processor=0.5"] {
            assert_eq!(parse(text).unwrap().target, Some(Target::Processor(0.5)));
        }
    }

    #[test]
    fn limits_and_a_target_are_needed() {
        let scaling = parse("0..20:queue_ms=5").unwrap();
        assert_eq!((scaling.min, scaling.max), (0, 20));
        assert_eq!(scaling.target, Some(Target::QueueMicros(5_000)));
        for invalid in [
            "20",
            "0..20",
            "0..20:gpu=5",
            "0..20:queue_ms=0",
            "a..b:in_flight=2",
        ] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
