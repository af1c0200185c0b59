//! What ONNX Runtime joins before it computes, where that changes the order or the number of roundings.
//!
//! It rewrites a graph when it loads it. Most of that gives the same bits; these rewritings do not:
//!
//! - a constant row added to a product of matrices is what the products are added to, not the other way round (`Gemm`);
//! - a normalisation after a product changes the weights instead of the answers;
//! - `1 / x * y` is `y / x`;
//! - a product of numbers that are all multiplied or divided by one number is scaled at its end, which is not imitated.

use std::collections::HashMap;

use super::message::{Graph, Node};
use super::operator::unsupported;
use super::product::FUSED;
use super::tensor::{Done, Tensor, Values};

/// The values seen so far that a later operator may be joined with. All are made for one operator only.
#[derive(Debug)]
pub(super) struct Fusions<'a> {
    uses: HashMap<&'a str, usize>,
    /// Products with their two sides, of which the second is a constant matrix.
    products: HashMap<&'a str, [&'a str; 2]>,
    /// The numbers that `1 / x` was taken of.
    inverses: HashMap<&'a str, &'a str>,
    /// Values that were multiplied by one number.
    scaled: HashMap<&'a str, f32>,
}

/// The only element of a constant.
fn single(constant: Option<&Tensor>) -> Option<f32> {
    match &constant?.values {
        Values::Float(list) => <[f32; 1]>::try_from(&list[..]).ok().map(|[value]| value),
        _ => None,
    }
}

/// Whether multiplying by it rounds nothing.
fn is_exact(scale: f32) -> bool {
    scale.is_normal() && scale.to_bits() & 0x007F_FFFF == 0
}

impl<'a> Fusions<'a> {
    pub(super) fn of(graph: &Graph<'a>) -> Fusions<'a> {
        let mut uses = HashMap::new();
        let taken = graph.nodes.iter().flat_map(|node| &node.inputs);
        for name in taken.chain(graph.outputs.iter().map(|output| &output.name)) {
            *uses.entry(*name).or_default() += 1;
        }
        Fusions {
            uses,
            products: HashMap::new(),
            inverses: HashMap::new(),
            scaled: HashMap::new(),
        }
    }

    /// The operator that ONNX Runtime computes instead of this one and the one before it.
    pub(super) fn join<'t>(
        &mut self,
        node: &Node<'a>,
        constant: impl Fn(&str) -> Option<&'t Tensor>,
    ) -> Done<Option<Node<'a>>> {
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
                    if let Some(under) = self.inverses.get(inverse) {
                        return Ok(Some(node.replaced("Div", vec![other, under])));
                    }
                }
            }
            _ => {}
        }
        self.note(node, constant)?;
        Ok(None)
    }

    /// Remembers what a later operator may be joined with.
    fn note<'t>(&mut self, node: &Node<'a>, constant: impl Fn(&str) -> Option<&'t Tensor>) -> Done<()> {
        let ([first, second], [output]) = (&node.inputs[..], &node.outputs[..]) else {
            return Ok(());
        };
        let scale = match (node.operator, single(constant(first)), single(constant(second))) {
            ("Mul", Some(scale), None) | ("Mul" | "Div", None, Some(scale)) => Some(scale),
            _ => None,
        };
        let scaled = self.scaled.contains_key(first) && node.operator == "MatMul";
        let divided = self.products.contains_key(first) && node.operator == "Div";
        if scaled || divided && scale.is_some_and(|scale| !is_exact(scale)) {
            return unsupported("MatMul of which one side or the answer is scaled by a number");
        }
        if self.uses.get(output) != Some(&1) {
            return Ok(());
        }
        match (node.operator, constant(second)) {
            ("MatMul", Some(right)) if right.shape.len() == 2 => {
                self.products.insert(output, [first, second]);
            }
            ("Div", None) if single(constant(first)) == Some(1.0) => {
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
