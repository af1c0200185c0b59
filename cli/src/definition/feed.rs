//! `kind: Source`: an external location from which the cluster ingests a view's rows.

use std::collections::BTreeMap;

use covey_proto::v1;
use covey_sources::Address;
use covey_state::TimeSpan;
use covey_state::window::MINUTE;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::source::empty_is_default;

/// The YAML definition of a source.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SourceDefinition {
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    name: String,
    view: String,
    from: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    rename: BTreeMap<String, String>,
    every: Option<TimeSpan>,
    #[serde(default)]
    skip_lost: bool,
}

impl TryFrom<SourceDefinition> for v1::Source {
    type Error = String;

    fn try_from(source: SourceDefinition) -> Result<Self, String> {
        let address = source.from.parse::<Address>();
        address.map_err(|reason| format!("field `from`: {reason}"))?;
        Ok(Self {
            name: source.name,
            view: source.view,
            from: source.from,
            rename: source.rename,
            skip_lost: source.skip_lost,
            every_micros: source.every.map_or(MINUTE, TimeSpan::micros),
        })
    }
}
