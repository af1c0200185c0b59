//! The outputs of deployments, and the part of a prediction that a retry returns.

use covey_state::catalog::transformation::Transformation;
use covey_state::serving::outputs::Output;
use prost::Message as _;

use crate::convert::InvalidField;
use crate::v1;
use crate::v1::deployment_output::Rule;

impl TryFrom<v1::DeploymentOutput> for Output {
    type Error = InvalidField;

    fn try_from(output: v1::DeploymentOutput) -> Result<Self, InvalidField> {
        let v1::DeploymentOutput {
            name,
            expression,
            rules,
        } = output;
        if expression.is_empty() == rules.is_empty() {
            let reason = format!("output `{name}` needs either `expression` or `rules`");
            return Err(InvalidField::new("expression", reason));
        }
        if rules.is_empty() {
            return Transformation::try_from(v1::Transformation { name, expression }).map(Self::Expression);
        }
        let rule = |(position, rule): (usize, Rule)| {
            let name = rule.code;
            let expression = rule.when;
            Transformation::try_from(v1::Transformation { name, expression })
                .map_err(|error| InvalidField::new(format!("rules[{position}].when"), error.reason))
        };
        let rules = rules.into_iter().enumerate().map(rule);
        Ok(Self::Rules {
            name,
            rules: rules.collect::<Result<_, _>>()?,
        })
    }
}

impl From<Output> for v1::DeploymentOutput {
    fn from(output: Output) -> Self {
        let rule = |rule: Transformation| Rule {
            code: rule.name,
            when: rule.text,
        };
        match output {
            Output::Expression(expression) => Self {
                name: expression.name,
                expression: expression.text,
                rules: Vec::new(),
            },
            Output::Rules { name, rules } => Self {
                name,
                expression: String::new(),
                rules: rules.into_iter().map(rule).collect(),
            },
        }
    }
}

impl v1::PredictReply {
    /// Encodes the scores, the outputs and the versions that produced them.
    pub fn encode_result(&self) -> Vec<u8> {
        let result = Self {
            predictions: self.predictions.clone(),
            model: self.model.clone(),
            version: self.version,
            outputs: self.outputs.clone(),
            values: self.values.clone(),
            classes: self.classes,
            answered_by: self.answered_by.clone(),
            answered: self.answered.clone(),
            fallback: self.fallback,
            output_values: self.output_values.clone(),
            // A retry may ask for features, which must not change the result.
            origins: self
                .output_values
                .iter()
                .flat_map(|_| self.origins.clone())
                .collect(),
            ..Self::default()
        };
        result.encode_to_vec()
    }

    /// A reply with the fields that [`Self::encode_result`] has encoded.
    pub fn decode_result(bytes: &[u8]) -> Result<Self, InvalidField> {
        Self::decode(bytes).map_err(|error| InvalidField::new("result", error.to_string()))
    }
}
