//! Validates the outputs of a deployment, apart from their types, which depend on the model version.

use std::collections::BTreeSet;

use crate::machine::rejection::Rejection;
use crate::machine::validation::{check_limit, check_name, check_text, check_token, ensure};
use crate::serving::deployment::Deployment;
use crate::serving::outputs::{OUTPUTS_MAX, Output, RESERVED_NAMES, RULES_MAX};

/// Rejects invalid or repeated names and codes, and outputs beyond the limits.
pub(super) fn check(spec: &Deployment) -> Result<(), Rejection> {
    let outputs = &spec.outputs;
    ensure(outputs.is_empty() || spec.retrieval.is_none(), "outputs", || {
        "recommendations have no outputs; remove `outputs` or `retrieval`".to_owned()
    })?;
    check_limit(outputs.len(), OUTPUTS_MAX, "outputs of a deployment")?;
    let mut names = BTreeSet::new();
    for (position, output) in outputs.iter().enumerate() {
        let field = format!("outputs[{position}]");
        let name = output.name();
        check_name(&format!("{field}.name"), name)?;
        ensure(!RESERVED_NAMES.contains(&name), &field, || {
            format!("`{name}` is the name of another column of predictions; rename the output")
        })?;
        ensure(names.insert(name), &field, || {
            format!("`{name}` is declared twice")
        })?;
        for expression in output.expressions() {
            check_text(&field, &expression.text)?;
        }
        let Output::Rules { rules, .. } = output else {
            continue;
        };
        check_limit(rules.len(), RULES_MAX, "rules of an output")?;
        let mut codes = BTreeSet::new();
        for (position, rule) in rules.iter().enumerate() {
            let field = format!("{field}.rules[{position}].code");
            check_token(&field, &rule.name)?;
            ensure(codes.insert(&rule.name), &field, || {
                format!(
                    "`{}` is declared twice; combine the conditions with `or`",
                    rule.name
                )
            })?;
        }
    }
    Ok(())
}
