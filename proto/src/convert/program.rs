//! Custom job programs.

use covey_state::jobs::custom_job::{Network, Program, Resources};

use super::{InvalidField, non_empty};
use crate::v1;

impl TryFrom<v1::Program> for Program {
    type Error = InvalidField;

    fn try_from(program: v1::Program) -> Result<Self, InvalidField> {
        let network = match program.network.as_str() {
            "" | "host" => Network::Host,
            "none" => Network::None,
            other => {
                let reason = format!("`{other}` is neither host nor none");
                return Err(InvalidField::new("run.network", reason));
            }
        };
        let defaults = Resources::DEFAULT;
        Ok(Self {
            command: program.command,
            image: non_empty(program.image),
            environment: program.environment,
            files: program.files,
            resources: Resources {
                memory_bytes: program.memory_bytes.unwrap_or(defaults.memory_bytes),
                cpus: program.processors.unwrap_or(defaults.cpus),
                time_micros: program.time_micros.unwrap_or(defaults.time_micros),
            },
            network,
            role: program.role,
            project: None,
        })
    }
}

impl From<Program> for v1::Program {
    fn from(program: Program) -> Self {
        let network = match program.network {
            Network::Host => "host",
            Network::None => "none",
        };
        Self {
            command: program.command,
            image: program.image.unwrap_or_default(),
            environment: program.environment,
            files: program.files,
            memory_bytes: Some(program.resources.memory_bytes),
            processors: Some(program.resources.cpus),
            time_micros: Some(program.resources.time_micros),
            network: network.to_owned(),
            role: program.role,
        }
    }
}
