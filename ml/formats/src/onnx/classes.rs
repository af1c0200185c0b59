//! Finds a graph's class names by tracing its outputs backward.

use super::message::{Graph, Node, tensor};
use super::tensor::{OperatorResult, Tensor, Values};

/// Maximum number of operators to trace.
const STEPS_MAX: usize = 16;

/// The class names behind a label or probability output.
pub(super) fn trace(graph: &Graph<'_>, output: &str) -> OperatorResult<Option<Vec<String>>> {
    let mut value = output;
    for _ in 0..STEPS_MAX {
        let Some(node) = graph.nodes.iter().find(|node| node.outputs.contains(&value)) else {
            return Ok(None);
        };
        let labels = ["classlabels_int64s", "classlabels_ints"]
            .into_iter()
            .find(|name| node.has(name));
        if node.has("classlabels_strings") || labels.is_some() {
            let strings = node.strings("classlabels_strings")?;
            let ints = node.ints(labels.unwrap_or_default())?;
            return Ok(Some(if strings.is_empty() {
                ints.iter().map(i64::to_string).collect()
            } else {
                strings.into_iter().map(str::to_owned).collect()
            }));
        }
        if let Some(names) = encoder_labels(node)? {
            return Ok(Some(names));
        }
        match (node.operator, node.inputs.first()) {
            // The label with the highest score is picked from the class list.
            ("ArrayFeatureExtractor", Some(list)) => return constant(graph, list),
            ("Identity" | "Cast" | "Reshape" | "Squeeze" | "Flatten", Some(input)) => value = input,
            _ => return Ok(None),
        }
    }
    Ok(None)
}

/// The names that a `LabelEncoder` maps class indices to.
fn encoder_labels(node: &Node<'_>) -> OperatorResult<Option<Vec<String>>> {
    if node.operator != "LabelEncoder" || !node.has("values_strings") {
        return Ok(None);
    }
    let keys = node.ints("keys_int64s")?;
    let are_positions = !keys.is_empty() && keys.iter().zip(0..).all(|(key, index)| *key == index);
    let names = node.strings("values_strings")?.into_iter().map(str::to_owned);
    Ok(are_positions.then(|| names.collect()))
}

/// The elements of a constant list of labels.
fn constant(graph: &Graph<'_>, name: &str) -> OperatorResult<Option<Vec<String>>> {
    let initializer = graph.initializers.iter().find(|(known, _)| *known == name);
    let constant = |node: &&Node<'_>| node.operator == "Constant" && node.outputs.contains(&name);
    let list: Option<Tensor> = match (initializer, graph.nodes.iter().find(constant)) {
        (Some((_, message)), _) => Some(tensor(message)?),
        (None, Some(node)) => node.tensor("value")?,
        (None, None) => None,
    };
    Ok(match list.map(|list| list.values) {
        Some(Values::Text(list)) => Some(list.iter().map(|label| label.to_string()).collect()),
        Some(Values::Int(list)) => Some(list.iter().map(i64::to_string).collect()),
        _ => None,
    })
}
