//! ONNX Runtime's operator fusions that change the order or number of roundings.
//!
//! It rewrites a graph on load. Most rewrites are bit-identical, but these are not:
//!
//! - a constant bias added to a matrix product becomes the initial accumulator (`Gemm`);
//! - a batch normalization after a product is folded into the weights;
//! - `1 / x * y` becomes `y / x`;
//! - a scalar factor on a product is applied at the end, which is not reproduced here.

use std::collections::HashMap;

use super::message::{Graph, Node};
use super::operator::unsupported;
use super::product::FUSED;
use super::tensor::{OperatorResult, Tensor, Values};

/// Values that a later operator may be fused with. Each has exactly one consumer.
#[derive(Debug)]
pub(super) struct Fusions<'a> {
    uses: HashMap<&'a str, usize>,
    /// Matrix products and their operands, where the second is constant.
    products: HashMap<&'a str, [&'a str; 2]>,
    /// The `x` of each `1 / x`.
    inverses: HashMap<&'a str, &'a str>,
    /// Values multiplied by a scalar.
    scaled: HashMap<&'a str, f32>,
}

/// The only element of a constant.
fn as_scalar(constant: Option<&Tensor>) -> Option<f32> {
    match &constant?.values {
        Values::Float(list) => <[f32; 1]>::try_from(&list[..]).ok().map(|[value]| value),
        _ => None,
    }
}

/// Whether multiplying by `scale` is exact.
fn is_exact(scale: f32) -> bool {
    scale.is_normal() && scale.to_bits() & 0x007F_FFFF == 0
}

impl<'a> Fusions<'a> {
    pub(super) fn new(graph: &Graph<'a>) -> Fusions<'a> {
        let mut uses = HashMap::new();
        let consumed = graph.nodes.iter().flat_map(|node| &node.inputs);
        for name in consumed.chain(graph.outputs.iter().map(|output| &output.name)) {
            *uses.entry(*name).or_default() += 1;
        }
        Fusions {
            uses,
            products: HashMap::new(),
            inverses: HashMap::new(),
            scaled: HashMap::new(),
        }
    }

    /// Returns the fused operator that replaces `node` and its predecessor, if any.
    pub(super) fn fuse<'t>(
        &mut self,
        node: &Node<'a>,
        constant: impl Fn(&str) -> Option<&'t Tensor>,
    ) -> OperatorResult<Option<Node<'a>>> {
        let [first, second, ..] = node.inputs[..] else {
            return Ok(None);
        };
        let width = |name: &str| constant(name).and_then(|tensor| tensor.shape.last().copied());
        match node.operator {
            "Add" => {
                for (product, row) in [(first, second), (second, first)] {
                    if let Some([left, right]) = self.products.get(product)
                        && let Some([size] | [1, size]) = constant(row).map(|row| &row.shape[..])
                        && width(right) == Some(*size)
                    {
                        return Ok(Some(node.replaced("Gemm", vec![left, right, row])));
                    }
                }
            }
            "BatchNormalization" => {
                let rest = &node.inputs[1..];
                if let Some([left, right]) = self.products.get(first)
                    && rest.len() == 4
                    && rest.iter().all(|name| width(name) == width(right))
                {
                    return Ok(Some(node.replaced(FUSED, [&[*left, *right], rest].concat())));
                }
            }
            "Mul" => {
                for (inverse, other) in [(first, second), (second, first)] {
                    if let Some(divisor) = self.inverses.get(inverse) {
                        return Ok(Some(node.replaced("Div", vec![other, divisor])));
                    }
                }
            }
            _ => {}
        }
        self.record(node, constant)?;
        Ok(None)
    }

    /// Records `node` as a fusion candidate.
    fn record<'t>(
        &mut self,
        node: &Node<'a>,
        constant: impl Fn(&str) -> Option<&'t Tensor>,
    ) -> OperatorResult<()> {
        let ([first, second], [output]) = (&node.inputs[..], &node.outputs[..]) else {
            return Ok(());
        };
        let scale = match (
            node.operator,
            as_scalar(constant(first)),
            as_scalar(constant(second)),
        ) {
            ("Mul", Some(scale), None) | ("Mul" | "Div", None, Some(scale)) => Some(scale),
            _ => None,
        };
        let scaled = self.scaled.contains_key(first) && node.operator == "MatMul";
        let divided = self.products.contains_key(first) && node.operator == "Div";
        if scaled || divided && scale.is_some_and(|scale| !is_exact(scale)) {
            return unsupported("MatMul with an operand or result scaled by a constant");
        }
        if self.uses.get(output) != Some(&1) {
            return Ok(());
        }
        match (node.operator, constant(second)) {
            ("MatMul", Some(right)) if right.shape.len() == 2 => {
                self.products.insert(output, [first, second]);
            }
            ("Div", None) if as_scalar(constant(first)) == Some(1.0) => {
                self.inverses.insert(output, second);
            }
            _ => {}
        }
        if let Some(scale) = scale.filter(|scale| !is_exact(*scale)) {
            self.scaled.insert(output, scale);
        }
        Ok(())
    }
}
