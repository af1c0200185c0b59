//! Reductions (sums, means, products and extrema), and the normalizations built on them.

use super::function;
use super::message::Node;
use super::operator::{Compute, Place, one, unsupported};
use super::tensor::{Done, Meter, Tensor, Values, around, wrong};

pub(super) fn read(node: &Node<'_>, place: &Place<'_>) -> Done<Option<Compute>> {
    let compute = match node.operator {
        "ReduceSum" => reduce(node, |run| {
            if run.last {
                function::sum(&run.values)
            } else {
                run.fold(|a, b| a + b)
            }
        }),
        "ReduceMean" => reduce(node, |run| {
            let sum = if run.last {
                function::sum(&run.values)
            } else {
                run.fold(|a, b| a + b)
            };
            sum / run.values.len() as f32
        }),
        "ReduceProd" => reduce(node, |run| run.fold(|a, b| a * b)),
        "ReduceMax" => reduce(node, |run| run.fold(f32::max)),
        "ReduceMin" => reduce(node, |run| run.fold(f32::min)),
        "ReduceL1" => reduce(node, |run| run.sum(f32::abs)),
        "ReduceL2" => reduce(node, |run| run.sum(|x| x * x).sqrt()),
        "ReduceSumSquare" => reduce(node, |run| run.sum(|x| x * x)),
        "ReduceLogSumExp" => reduce(node, |run| {
            let greatest = run.fold(f32::max);
            let greatest = if greatest.is_finite() { greatest } else { 0.0 };
            run.sum(|x| (x - greatest).exp()).ln() + greatest
        }),
        "Softmax" => softmax(node, place.version),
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
    last: bool,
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
fn reduce(node: &Node<'_>, combine: fn(&Run) -> f32) -> Done<Compute> {
    let own = node.ints("axes")?;
    let keeps = node.int("keepdims")?.unwrap_or(1) != 0;
    let keeps_all = node.int("noop_with_empty_axes")?.unwrap_or(0) != 0;
    one(move |inputs, meter| {
        let input = inputs.get(0)?;
        let axes = match inputs.optional(1) {
            Some(axes) => axes.as_ints()?,
            None => &own,
        };
        let rank = input.shape.len();
        let mut reduced = vec![axes.is_empty() && !keeps_all; rank];
        for axis in axes {
            reduced[input.axis(*axis)?] = true;
        }
        meter.work(input.values.len())?;
        let shape = |kept: bool| {
            let sizes = input.shape.iter().zip(&reduced);
            sizes.filter_map(move |(size, reduced)| match reduced {
                true => kept.then_some(1),
                false => Some(*size),
            })
        };
        let answers = runs(input, &reduced, meter)?;
        let last = reduced.last() == Some(&true);
        let shape: Vec<usize> = shape(keeps).collect();
        match &input.values {
            Values::Float(list) => {
                let run = |places: Vec<usize>| Run {
                    values: places.iter().map(|place| list[*place]).collect(),
                    last,
                };
                let values = answers.map(|places| combine(&run(places))).collect();
                Ok(Tensor::floats(shape, values))
            }
            other => unsupported(format!("the reduction of {}", other.kind())),
        }
    })
}

/// For each output, the offsets of the elements reduced into it, in order.
fn runs(input: &Tensor, reduced: &[bool], meter: &Meter) -> Done<impl Iterator<Item = Vec<usize>> + use<>> {
    let kept = (0..reduced.len()).filter(|axis| !reduced[*axis]);
    let gone = (0..reduced.len()).filter(|axis| reduced[*axis]);
    let mut starts = vec![0];
    for axis in kept {
        starts = steps(input, axis, &starts);
    }
    let mut offsets = vec![0];
    for axis in gone {
        offsets = steps(input, axis, &offsets);
    }
    meter.fill(&[starts.len()])?;
    let run = move |start: usize| {
        offsets
            .iter()
            .map(|offset| start + offset)
            .collect::<Vec<usize>>()
    };
    Ok(starts.into_iter().map(run))
}

fn steps(input: &Tensor, axis: usize, places: &[usize]) -> Vec<usize> {
    let stride = around(&input.shape, axis).1;
    let indices = 0..input.shape[axis];
    let next = |place: &usize| {
        let place = *place;
        indices.clone().map(move |index| place + index * stride)
    };
    places.iter().flat_map(next).collect()
}

/// `Softmax` over one axis; before version 13 over it and all that follow.
fn softmax(node: &Node<'_>, version: i64) -> Done<Compute> {
    let axis = node.int("axis")?.unwrap_or(if version < 13 { 1 } else { -1 });
    one(move |inputs, meter| {
        let input = inputs.only()?;
        let axis = input.axis(axis)?;
        if axis + 1 != input.shape.len() {
            return unsupported("Softmax over a dimension other than the last");
        }
        meter.fill(&input.shape)?;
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
    let greatest = row.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    row.iter_mut()
        .for_each(|value| *value = (*value - greatest).exp());
    let sum: f64 = row.iter().sum();
    row.iter_mut().for_each(|value| *value /= sum);
}

/// `LpNormalization`: each run divided by its norm.
fn normalize(node: &Node<'_>) -> Done<Compute> {
    let axis = node.int("axis")?.unwrap_or(-1);
    let power = node.int("p")?.unwrap_or(2);
    one(move |inputs, meter| {
        let input = inputs.only()?;
        let axis = input.axis(axis)?;
        let Values::Float(list) = &input.values else {
            return wrong(format!("it takes float, not {}", input.values.kind()));
        };
        meter.fill(&input.shape)?;
        let mut values = list.clone();
        let mut reduced = vec![false; input.shape.len()];
        reduced[axis] = true;
        for places in runs(input, &reduced, meter)? {
            let run = Run {
                values: places.iter().map(|place| list[*place]).collect(),
                last: false,
            };
            let length = match power {
                1 => run.sum(f32::abs),
                _ => run.sum(|x| x * x).sqrt(),
            };
            if length != 0.0 {
                for place in places {
                    values[place] /= length;
                }
            }
        }
        Ok(Tensor::floats(input.shape.clone(), values))
    })
}

/// `BatchNormalization` with the means and variances that were found in training.
fn batch_normalize(node: &Node<'_>) -> Done<Compute> {
    let least = node.float("epsilon")?.unwrap_or(1e-5);
    one(move |inputs, meter| {
        let input = inputs.get(0)?;
        let (_, width) = input.table()?;
        let column = |position: usize| match inputs.get(position)? {
            Tensor {
                values: Values::Float(list),
                ..
            } if list.len() == width => Ok(list),
            other => wrong(format!("{:?} numbers for {width} columns", other.shape)),
        };
        let (scales, offsets, means, variances) = (column(1)?, column(2)?, column(3)?, column(4)?);
        let Values::Float(list) = &input.values else {
            return unsupported(format!("BatchNormalization of {}", input.values.kind()));
        };
        meter.fill(&input.shape)?;
        let line = |column: usize| {
            let slope = scales[column] * (1.0 / (variances[column] + least).sqrt());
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
