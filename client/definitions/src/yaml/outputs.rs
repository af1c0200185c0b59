//! The YAML definition of a deployment's outputs.

use covey_proto::v1;
use covey_proto::v1::deployment_output::Rule;
use covey_state::serving::outputs::Output;
use schemars::JsonSchema;
use serde::Deserialize;

/// An entry of `outputs`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OutputDefinition {
    name: String,
    expression: Option<String>,
    rules: Option<Vec<RuleDefinition>>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RuleDefinition {
    code: String,
    when: String,
}

/// Converts outputs and checks their syntax.
pub(super) fn to_wire(outputs: Vec<OutputDefinition>) -> Result<Vec<v1::DeploymentOutput>, String> {
    let convert = |definition: OutputDefinition| {
        let rules = definition.rules.into_iter().flatten();
        let output = v1::DeploymentOutput {
            name: definition.name,
            expression: definition.expression.unwrap_or_default(),
            rules: rules
                .map(|RuleDefinition { code, when }| Rule { code, when })
                .collect(),
        };
        match Output::try_from(output.clone()) {
            Ok(_) => Ok(output),
            Err(error) => Err(format!("output `{}`: {error}", output.name)),
        }
    };
    outputs.into_iter().map(convert).collect()
}
