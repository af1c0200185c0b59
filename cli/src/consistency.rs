//! The text form of read consistency (`linearizable`, `local`, `bounded=500ms`, `at-least=g1:120,g3:88`), and of the staleness
//! that a read reports.

use std::collections::BTreeMap;

use covey_proto::v1;
use covey_proto::v1::consistency::{AtLeast, Kind, Linearizable, Local};
use covey_state::TimeSpan;

use crate::commands::group::group_number;

/// Parses the option `--consistency`.
pub(crate) fn consistency(text: &str) -> Result<v1::Consistency, String> {
    let (name, rest) = text.split_once('=').unwrap_or((text, ""));
    let kind = match (name, rest) {
        ("linearizable", "") => Kind::Linearizable(Linearizable {}),
        ("local", "") => Kind::Local(Local {}),
        ("bounded", length) if !length.is_empty() => Kind::BoundedMs(bound(length)?),
        ("at-least", positions) if !positions.is_empty() => Kind::AtLeast(AtLeast {
            positions: positions.split(',').map(position).collect::<Result<_, _>>()?,
        }),
        _ => {
            let expected = "linearizable, local, bounded=500ms or at-least=g1:120,g3:88";
            return Err(format!("invalid consistency `{text}`; expected {expected}"));
        }
    };
    Ok(v1::Consistency { kind: Some(kind) })
}

fn bound(text: &str) -> Result<u64, String> {
    let length: TimeSpan = text.parse()?;
    u64::try_from(length.duration().as_millis()).map_err(|_| format!("`{text}` is too long"))
}

fn position(text: &str) -> Result<v1::LogPosition, String> {
    let invalid = || format!("`{text}` is not a log position such as g1:120");
    let (group, index) = text.split_once(':').ok_or_else(invalid)?;
    Ok(v1::LogPosition {
        cluster: 0,
        group: group_number(group)?,
        index: index.parse().map_err(|_| invalid())?,
    })
}

/// Log positions by group, in the notation that `at-least` accepts.
pub(crate) fn format_positions(positions: &BTreeMap<u64, u64>) -> String {
    let entries = positions.iter().map(|(group, index)| format!("g{group}:{index}"));
    entries.collect::<Vec<_>>().join(",")
}

/// Formats the staleness of a read. It is unknown if the replica has not heard from a leader since it started.
pub(crate) fn staleness(point: &v1::ReadPoint) -> String {
    match point.staleness_micros {
        u64::MAX if !point.incomplete_views.is_empty() => "unknown".to_owned(),
        u64::MAX => "unknown (no leader contact yet)".to_owned(),
        micros => format!("{} ms", micros / 1_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_staleness_is_not_shown_as_a_number() {
        let point = |staleness_micros| v1::ReadPoint {
            staleness_micros,
            ..v1::ReadPoint::default()
        };
        assert_eq!(staleness(&point(12_345)), "12 ms");
        assert!(staleness(&point(u64::MAX)).starts_with("unknown"));
    }

    #[test]
    fn every_consistency_level_parses() {
        let kind = |text: &str| consistency(text).unwrap().kind.unwrap();
        assert_eq!(kind("linearizable"), Kind::Linearizable(Linearizable {}));
        assert_eq!(kind("local"), Kind::Local(Local {}));
        assert_eq!(kind("bounded=2s"), Kind::BoundedMs(2_000));
        let position = |group, index| v1::LogPosition {
            cluster: 0,
            group,
            index,
        };
        let positions = vec![position(1, 120), position(3, 88)];
        assert_eq!(kind("at-least=g1:120,3:88"), Kind::AtLeast(AtLeast { positions }));
        assert_eq!(
            format_positions(&BTreeMap::from([(3, 88), (1, 120)])),
            "g1:120,g3:88"
        );
    }

    #[test]
    fn invalid_consistency_is_named_in_the_error() {
        for text in [
            "",
            "bounded",
            "bounded=soon",
            "at-least",
            "at-least=g1",
            "local=1",
            "at-least=g1:x",
        ] {
            let reason = consistency(text).unwrap_err();
            let named = text.split_once('=').map_or(text, |(_, rest)| rest);
            assert!(reason.contains(named), "{text}: {reason}");
        }
    }
}
