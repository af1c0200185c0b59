//! Reductions (sums, means, products and extrema), and the normalizations built on them.

use super::function;
use super::message::Node;
use super::operator::{Compute, OperatorContext, single_output, unsupported};
use super::tensor::{Meter, OperatorResult, Tensor, Values, outer_and_inner, wrong};

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let compute = match node.operator {
        "ReduceSum" => reduce(node, |run| {
            if run.contiguous { function::sum(&run.values) } else { run.fold(|a, b| a + b) }
        }),
        "ReduceMean" => reduce(node, |run| {
            let sum = if run.contiguous { function::sum(&run.values) } else { run.fold(|a, b| a + b) };
            sum / run.values.len() as f32
        }),
        "ReduceProd" => reduce(node, |run| run.fold(|a, b| a * b)),
        "ReduceMax" => reduce(node, |run| run.fold(f32::max)),
        "ReduceMin" => reduce(node, |run| run.fold(f32::min)),
        "ReduceL1" => reduce(node, |run| run.sum(f32::abs)),
        "ReduceL2" => reduce(node, |run| run.sum(|x| x * x).sqrt()),
        "ReduceSumSquare" => reduce(node, |run| run.sum(|x| x * x)),
        "ReduceLogSumExp" => reduce(node, |run| {
            let max = run.fold(f32::max);
            let max = if max.is_finite() { max } else { 0.0 };
            run.sum(|x| (x - max).exp()).ln() + max
        }),
        "Softmax" => softmax(node, context.version),
        "LpNormalization" => normalize(node),
        "BatchNormalization" => batch_normalize(node),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// The values reduced to one output.
struct Run {
    values: Vec<f32>,
    /// Whether they are contiguous, because the last dimension is reduced.
    contiguous: bool,
}

impl Run {
    fn fold(&self, combine: fn(f32, f32) -> f32) -> f32 {
        self.values.iter().copied().reduce(combine).unwrap_or(0.0)
    }

    /// Sums `each` over the values, in order.
    fn sum(&self, each: impl Fn(f32) -> f32) -> f32 {
        self.values.iter().fold(0.0, |sum, value| sum + each(*value))
    }
}

/// Reduces the axes that an attribute or, in later versions, an input names; all if there are none.
fn reduce(node: &Node<'_>, combine: fn(&Run) -> f32) -> OperatorResult<Compute> {
    let attribute_axes = node.ints("axes")?;
    let keep_dims = node.int("keepdims")?.unwrap_or(1) != 0;
    let noop_if_empty = node.int("noop_with_empty_axes")?.unwrap_or(0) != 0;
    single_output(move |inputs, meter| {
        let input = inputs.get(0)?;
        let axes = match inputs.optional(1) {
            Some(axes) => axes.as_ints()?,
            None => &attribute_axes,
        };
        let rank = input.shape.len();
        let mut reduced = vec![axes.is_empty() && !noop_if_empty; rank];
        for axis in axes {
            reduced[input.axis(*axis)?] = true;
        }
        meter.work(input.values.len())?;
        let shape = |kept: bool| {
            let sizes = input.shape.iter().zip(&reduced);
            sizes.filter_map(move |(size, reduced)| if *reduced { kept.then_some(1) } else { Some(*size) })
        };
        let groups = runs(input, &reduced, meter)?;
        let contiguous = reduced.last() == Some(&true);
        let shape: Vec<usize> = shape(keep_dims).collect();
        match &input.values {
            Values::Float(list) => {
                let run = |positions: Vec<usize>| Run {
                    values: positions.iter().map(|position| list[*position]).collect(),
                    contiguous,
                };
                let values = groups.map(|positions| combine(&run(positions))).collect();
                Ok(Tensor::floats(shape, values))
            }
            other => unsupported(format!("the reduction of {}", other.kind())),
        }
    })
}

/// For each output, the offsets of the elements reduced into it, in order.
fn runs(
    input: &Tensor,
    reduced: &[bool],
    meter: &Meter,
) -> OperatorResult<impl Iterator<Item = Vec<usize>> + use<>> {
    let kept = (0..reduced.len()).filter(|axis| !reduced[*axis]);
    let reduced_axes = (0..reduced.len()).filter(|axis| reduced[*axis]);
    let mut starts = vec![0];
    for axis in kept {
        starts = steps(input, axis, &starts);
    }
    let mut offsets = vec![0];
    for axis in reduced_axes {
        offsets = steps(input, axis, &offsets);
    }
    meter.reserve(&[starts.len()])?;
    let run = move |start: usize| {
        offsets
            .iter()
            .map(|offset| start + offset)
            .collect::<Vec<usize>>()
    };
    Ok(starts.into_iter().map(run))
}

fn steps(input: &Tensor, axis: usize, positions: &[usize]) -> Vec<usize> {
    let stride = outer_and_inner(&input.shape, axis).1;
    let indices = 0..input.shape[axis];
    let next = |position: &usize| {
        let position = *position;
        indices.clone().map(move |index| position + index * stride)
    };
    positions.iter().flat_map(next).collect()
}

/// `Softmax` over one axis; before version 13 over it and all that follow.
fn softmax(node: &Node<'_>, version: i64) -> OperatorResult<Compute> {
    let axis = node.int("axis")?.unwrap_or(if version < 13 { 1 } else { -1 });
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let axis = input.axis(axis)?;
        if axis + 1 != input.shape.len() {
            return unsupported("Softmax over a dimension other than the last");
        }
        meter.reserve(&input.shape)?;
        let width = input.shape[axis].max(1);
        let values = match &input.values {
            Values::Float(list) => {
                let mut values = list.clone();
                values.chunks_mut(width).for_each(function::softmax);
                Values::Float(values)
            }
            Values::Double(list) => {
                let mut values = list.clone();
                values.chunks_mut(width).for_each(double_softmax);
                Values::Double(values)
            }
            other => return unsupported(format!("Softmax of {}", other.kind())),
        };
        Ok(Tensor::new(input.shape.clone(), values))
    })
}

fn double_softmax(row: &mut [f64]) {
    let max = row.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    row.iter_mut().for_each(|value| *value = (*value - max).exp());
    let sum: f64 = row.iter().sum();
    row.iter_mut().for_each(|value| *value /= sum);
}

/// `LpNormalization`: each run divided by its norm.
fn normalize(node: &Node<'_>) -> OperatorResult<Compute> {
    let axis = node.int("axis")?.unwrap_or(-1);
    let power = node.int("p")?.unwrap_or(2);
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let axis = input.axis(axis)?;
        let Values::Float(list) = &input.values else {
            return wrong(format!("it takes float, not {}", input.values.kind()));
        };
        meter.reserve(&input.shape)?;
        let mut values = list.clone();
        let mut reduced = vec![false; input.shape.len()];
        reduced[axis] = true;
        for positions in runs(input, &reduced, meter)? {
            let run = Run {
                values: positions.iter().map(|position| list[*position]).collect(),
                contiguous: false,
            };
            let length = match power {
                1 => run.sum(f32::abs),
                _ => run.sum(|x| x * x).sqrt(),
            };
            if length != 0.0 {
                for position in positions {
                    values[position] /= length;
                }
            }
        }
        Ok(Tensor::floats(input.shape.clone(), values))
    })
}

/// `BatchNormalization` with the means and variances that were found in training.
fn batch_normalize(node: &Node<'_>) -> OperatorResult<Compute> {
    let epsilon = node.float("epsilon")?.unwrap_or(1e-5);
    single_output(move |inputs, meter| {
        let input = inputs.get(0)?;
        let (_, width) = input.matrix_shape()?;
        let column = |position: usize| match inputs.get(position)? {
            Tensor {
                values: Values::Float(list),
                ..
            } if list.len() == width => Ok(list),
            other => wrong(format!("{:?} numbers for {width} columns", other.shape)),
        };
        let scales = column(1)?;
        let offsets = column(2)?;
        let means = column(3)?;
        let variances = column(4)?;
        let Values::Float(list) = &input.values else {
            return unsupported(format!("BatchNormalization of {}", input.values.kind()));
        };
        meter.reserve(&input.shape)?;
        let line = |column: usize| {
            let slope = scales[column] * (1.0 / (variances[column] + epsilon).sqrt());
            (slope, offsets[column] - means[column] * slope)
        };
        let lines: Vec<(f32, f32)> = (0..width).map(line).collect();
        let values = list
            .iter()
            .zip(lines.iter().cycle())
            .map(|(value, (slope, offset))| value * slope + offset);
        Ok(Tensor::floats(input.shape.clone(), values.collect()))
    })
}
