//! YAML definitions of jobs that run a command or a container image. Paths are relative to the YAML file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use covey_proto::v1;
use covey_state::TimeSpan;
use covey_state::jobs::custom_job::Program;
use schemars::JsonSchema;
use serde::Deserialize;

use super::LocalFiles;
use super::document::empty_is_default;
use super::schema::aliases;

use crate::Kind;

/// Memory units and their sizes in bytes.
const UNITS: [(&str, u64); 2] = [("MiB", 1 << 20), ("GiB", 1 << 30)];

/// `kind: Job`. The id makes applying the definition idempotent.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct JobDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    id: String,
    run: RunDefinition,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RunDefinition {
    #[serde(default, deserialize_with = "empty_is_default")]
    command: Vec<String>,
    image: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    environment: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    files: Vec<PathBuf>,
    #[serde(default, deserialize_with = "empty_is_default")]
    resources: ResourcesDefinition,
    network: Option<String>,
    role: Option<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = aliases("cpus", &["processors"]))]
struct ResourcesDefinition {
    memory: Option<String>,
    #[serde(alias = "processors")]
    cpus: Option<u32>,
    time: Option<TimeSpan>,
}

impl JobDefinition {
    pub(super) fn resolve(self, local: &mut LocalFiles<'_>) -> Result<v1::SubmitJobRequest, String> {
        let spec = v1::JobSpec {
            run: Some(self.run.resolve(local)?),
            ..v1::JobSpec::default()
        };
        Ok(v1::SubmitJobRequest {
            id: self.id,
            spec: Some(spec),
        })
    }
}

impl RunDefinition {
    /// Reads `files` and fills in defaults for everything except the role.
    pub(super) fn resolve(self, local: &mut LocalFiles<'_>) -> Result<v1::Program, String> {
        let mut files = BTreeMap::new();
        for path in &self.files {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if files.insert(name.to_string(), local.text(path)?).is_some() {
                return Err(format!("two of the `files` are named `{name}`"));
            }
        }
        let wire = v1::Program {
            command: self.command,
            image: self.image.unwrap_or_default(),
            environment: self.environment,
            files,
            memory_bytes: self.resources.memory.as_deref().map(parse_memory).transpose()?,
            processors: self.resources.cpus,
            time_micros: self.resources.time.map(TimeSpan::micros),
            network: self.network.unwrap_or_default(),
            role: self.role.unwrap_or_default(),
        };
        let program = Program::try_from(wire).map_err(|error| error.to_string())?;
        Ok(program.into())
    }
}

fn parse_memory(text: &str) -> Result<u64, String> {
    let read = |(unit, size): (&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(size);
    let found = UNITS.into_iter().find_map(read);
    found.ok_or_else(|| format!("`memory` is `{text}`; expected a size such as 512MiB or 4GiB"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_and_processors_are_the_same_field() {
        let parse = |yaml: &str| serde_saphyr::from_str::<ResourcesDefinition>(yaml).ok();
        assert_eq!(parse("cpus: 2").unwrap().cpus, Some(2));
        assert_eq!(parse("processors: 2").unwrap().cpus, Some(2));
        assert!(parse("{cpus: 2, processors: 3}").is_none());
    }
}
