//! Derives the proposed outputs from the stored ones, and chooses the one that is compared. Pure.

use covey_proto::v1;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_state::catalog::transformation::{Expression, Transformation};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::outputs::{Output, OutputColumn};
use covey_state::{DataType, Value};

/// The name in proposed outputs that each threshold of a sweep replaces.
pub(super) const THRESHOLD: &str = "threshold";
/// The output that is compared by default, and the name under which a cost reads the compared one.
pub(super) const DECISION: &str = "decision";
/// The name of the output that the first rule of a deployment creates.
const REASONS: &str = "reasons";

/// Applies one of `SubmitReplayRequest.outputs`.
pub(super) fn apply(outputs: &mut Vec<Output>, mut edit: v1::DeploymentOutput) -> Result<(), Failure> {
    if edit.name.is_empty() {
        edit.name = only_rules(outputs)?;
    }
    let position = outputs.iter().position(|it| it.name() == edit.name);
    if edit.expression.is_empty() && !edit.rules.is_empty() {
        // The other outputs may read new reason codes, so these come first.
        let position = position.unwrap_or_else(|| {
            let name = edit.name.clone();
            outputs.insert(
                0,
                Output::Rules {
                    name,
                    rules: Vec::new(),
                },
            );
            0
        });
        let Output::Rules { rules, .. } = &mut outputs[position] else {
            return Err(Failure::invalid(
                "outputs",
                format!("output `{}` has no rules", edit.name),
            ));
        };
        return edit.rules.into_iter().try_for_each(|rule| edit_rule(rules, rule));
    }
    match (position, edit.expression.is_empty()) {
        (Some(position), true) => drop(outputs.remove(position)),
        (None, true) => {
            let reason = format!("there is no output `{}` to remove", edit.name);
            return Err(Failure::invalid("outputs", reason));
        }
        (Some(position), false) => outputs[position] = Output::try_from(edit)?,
        (None, false) => outputs.push(Output::try_from(edit)?),
    }
    Ok(())
}

/// The name of the output whose rules are edited if a request names none.
fn only_rules(outputs: &[Output]) -> Result<String, Failure> {
    let with_rules = outputs.iter().filter(|it| matches!(it, Output::Rules { .. }));
    match with_rules.map(Output::name).collect::<Vec<_>>().as_slice() {
        [] => Ok(REASONS.to_owned()),
        [name] => Ok((*name).to_owned()),
        names => {
            let reason = format!(
                "the outputs {} all have rules; name the one to edit",
                quoted(names)
            );
            Err(Failure::invalid("outputs", reason))
        }
    }
}

fn edit_rule(rules: &mut Vec<Transformation>, edit: v1::deployment_output::Rule) -> Result<(), Failure> {
    let position = rules.iter().position(|it| it.name == edit.code);
    let field = format!("rule `{}`", edit.code);
    if edit.when.is_empty() {
        let codes: Vec<&String> = rules.iter().map(|it| &it.name).collect();
        let unknown = || {
            Failure::invalid(
                field,
                format!("it cannot be removed; the rules are {}", quoted(&codes)),
            )
        };
        let position = position.ok_or_else(unknown)?;
        rules.remove(position);
        return Ok(());
    }
    let declared = v1::Transformation {
        name: edit.code,
        expression: edit.when,
    };
    let rule = Transformation::try_from(declared).map_err(|error| Failure::invalid(field, error.reason))?;
    match position {
        Some(position) => rules[position] = rule,
        None => rules.push(rule),
    }
    Ok(())
}

/// The deployment with a number in place of [`THRESHOLD`].
pub(super) fn with_threshold(spec: &Deployment, threshold: f64) -> Deployment {
    let mut spec = spec.clone();
    for output in &mut spec.outputs {
        match output {
            Output::Expression(it) => replace(&mut it.expression, threshold),
            Output::Rules { rules, .. } => {
                rules
                    .iter_mut()
                    .for_each(|it| replace(&mut it.expression, threshold));
            }
        }
    }
    spec
}

fn replace(expression: &mut Expression, threshold: f64) {
    match expression {
        Expression::Feature(name) if name == THRESHOLD => {
            *expression = Expression::Constant(Value::Float64(threshold));
        }
        Expression::Call(_, arguments) => arguments.iter_mut().for_each(|it| replace(it, threshold)),
        Expression::Feature(_) | Expression::Constant(_) | Expression::Now => {}
    }
}

/// The output that is compared; empty for the prediction.
pub(super) fn decision(
    requested: &str,
    before: &[OutputColumn],
    after: &[OutputColumn],
) -> Result<String, Failure> {
    let has = |outputs: &[OutputColumn], name: &str| outputs.iter().any(|it| it.name == name);
    let exists = |name: &str| has(before, name) || has(after, name);
    match requested {
        "prediction" => return Ok(String::new()),
        "" if exists(DECISION) => return Ok(DECISION.to_owned()),
        "" => {}
        name if exists(name) => return Ok(name.to_owned()),
        name => {
            let mut names: Vec<&str> = after.iter().map(|it| it.name.as_str()).collect();
            names.push("prediction");
            let reason = format!("`{name}` is not an output; known: {}", quoted(&names));
            return Err(Failure::invalid(DECISION, reason));
        }
    }
    // An added output differs in every decision, except for reason codes, which were empty.
    let is_list = |it: &OutputColumn| matches!(it.data_type, DataType::List(_));
    let mut outputs: Vec<&OutputColumn> = after
        .iter()
        .filter(|it| is_list(it) || has(before, &it.name))
        .collect();
    if outputs.is_empty() {
        outputs.extend(before.iter().chain(after));
    }
    let found = outputs
        .iter()
        .rfind(|it| matches!(it.data_type, DataType::String | DataType::Bool))
        .or_else(|| outputs.iter().rfind(|it| is_list(it)))
        .or(outputs.last());
    Ok(found.map(|it| it.name.clone()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use v1::deployment_output::Rule;

    use super::*;

    fn rules(name: &str, rules: &[(&str, &str)]) -> v1::DeploymentOutput {
        let rule = |(code, when): &(&str, &str)| Rule {
            code: (*code).to_owned(),
            when: (*when).to_owned(),
        };
        v1::DeploymentOutput {
            name: name.to_owned(),
            expression: String::new(),
            rules: rules.iter().map(rule).collect(),
        }
    }

    fn edited(
        stored: &[v1::DeploymentOutput],
        edit: v1::DeploymentOutput,
    ) -> Result<Vec<v1::DeploymentOutput>, String> {
        let mut outputs = stored
            .iter()
            .map(|it| Output::try_from(it.clone()).unwrap())
            .collect();
        apply(&mut outputs, edit).map_err(|error| error.to_string())?;
        Ok(outputs.into_iter().map(Into::into).collect())
    }

    #[test]
    fn rules_are_replaced_in_place_added_last_and_removed_by_code() {
        let stored = [rules("why", &[("A", "x > 1"), ("B", "x > 2"), ("C", "x > 3")])];
        let edit = rules("", &[("D", "x > 4"), ("A", "x > 0"), ("B", "")]);
        let expected = rules("why", &[("A", "x > 0"), ("C", "x > 3"), ("D", "x > 4")]);
        assert_eq!(edited(&stored, edit), Ok(vec![expected]));
    }

    #[test]
    fn an_edit_that_matches_nothing_or_several_outputs_is_rejected() {
        let stored = [rules("why", &[("A", "x > 1")]), rules("notes", &[("B", "x > 2")])];
        assert!(
            edited(&stored, rules("", &[("A", "x > 0")]))
                .unwrap_err()
                .contains("`why`, `notes`")
        );
        assert!(
            edited(&stored, rules("why", &[("B", "")]))
                .unwrap_err()
                .contains("the rules are `A`")
        );
        assert!(
            edited(&stored, rules("other", &[]))
                .unwrap_err()
                .contains("no output `other`")
        );
    }
}
