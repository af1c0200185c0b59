//! Operators that search or accumulate along a dimension: `ArgMax`, `ArgMin`, `TopK`, `CumSum`.

use std::cmp::Ordering;

use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, single_output, unsupported};
use super::tensor::{Meter, OperatorResult, Tensor, Values, outer_and_inner, wrong};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let compute = match node.operator {
        "ArgMax" => arg_extremum(node, |best, next| next > best),
        "ArgMin" => arg_extremum(node, |best, next| next < best),
        "TopK" => top_k(node),
        "CumSum" if node.int("exclusive")?.unwrap_or(0) == 0 && node.int("reverse")?.unwrap_or(0) == 0 => {
            single_output(running_sum)
        }
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// Converts to `double`, which preserves the order of the values that occur.
fn numbers(tensor: &Tensor) -> OperatorResult<Vec<f64>> {
    match &tensor.values {
        Values::Float(list) => Ok(list.iter().map(|value| f64::from(*value)).collect()),
        Values::Double(list) => Ok(list.clone()),
        Values::Int(list) => Ok(list.iter().map(|value| *value as f64).collect()),
        other => wrong(format!("it takes numbers, not {}", other.kind())),
    }
}

/// The index of the first extremum along an axis.
fn arg_extremum(node: &Node<'_>, beats: fn(f64, f64) -> bool) -> OperatorResult<Compute> {
    let axis = node.int("axis")?.unwrap_or(0);
    let keep_dims = node.int("keepdims")?.unwrap_or(1) != 0;
    if node.int("select_last_index")?.unwrap_or(0) != 0 {
        return unsupported(format!("{} of the last index", node.operator));
    }
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let axis = input.axis(axis)?;
        let (before, after) = outer_and_inner(&input.shape, axis);
        let length = input.shape[axis];
        if length == 0 {
            return wrong("a dimension of 0");
        }
        let mut shape = input.shape.clone();
        shape[axis] = 1;
        meter.reserve(&shape)?;
        meter.work(input.values.len())?;
        let numbers = numbers(input)?;
        let mut found = Vec::with_capacity(before * after);
        for start in (0..before).flat_map(|block| (0..after).map(move |inner| block * length * after + inner))
        {
            let at = |index: usize| numbers[start + index * after];
            let better = |best: usize, next: usize| if beats(at(best), at(next)) { next } else { best };
            found.push((1..length).fold(0, better) as i64);
        }
        if !keep_dims {
            shape.remove(axis);
        }
        Ok(Tensor::ints(shape, found))
    })
}

/// `TopK` over the last dimension, returning values and indices. Ties go to the first.
fn top_k(node: &Node<'_>) -> OperatorResult<Compute> {
    let axis = node.int("axis")?.unwrap_or(-1);
    let largest = node.int("largest")?.unwrap_or(1) != 0;
    let attribute_k = node.int("k")?;
    Ok(Box::new(move |inputs, meter| {
        let input = inputs.get(0)?;
        let axis = input.axis(axis)?;
        let count = match inputs.optional(1) {
            Some(count) => count.as_ints()?.first().copied(),
            None => attribute_k,
        };
        let length = input.shape[axis];
        let count = count.and_then(|count| usize::try_from(count).ok());
        let Some(count) = count.filter(|count| *count <= length && length > 0) else {
            return wrong(format!("k is missing or out of range for length {length}"));
        };
        if axis + 1 != input.shape.len() {
            return unsupported("TopK over a dimension other than the last");
        }
        let mut shape = input.shape.clone();
        shape[axis] = count;
        meter.reserve(&shape)?;
        meter.work(input.values.len() * (length.ilog2() as usize + 1))?;
        let numbers = numbers(input)?;
        let mut offsets = Vec::new();
        let mut indices = Vec::new();
        for start in (0..numbers.len()).step_by(length) {
            let mut order: Vec<usize> = (0..length).collect();
            order.sort_by(|left, right| {
                let left = numbers[start + left];
                let right = numbers[start + right];
                let ascending = left.partial_cmp(&right).unwrap_or(Ordering::Equal);
                if largest { ascending.reverse() } else { ascending }
            });
            offsets.extend(order[..count].iter().map(|index| start + index));
            indices.extend(order[..count].iter().map(|index| *index as i64));
        }
        let values = Tensor::new(shape.clone(), input.values.pick(&offsets));
        Ok(vec![values, Tensor::ints(shape, indices)])
    }))
}

fn running_sum(inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Tensor> {
    let input = inputs.get(0)?;
    let axis = inputs.get(1)?;
    let axis = input.axis(axis.as_ints()?.first().copied().unwrap_or(0))?;
    meter.reserve(&input.shape)?;
    let (_, after) = outer_and_inner(&input.shape, axis);
    let first = |position: usize| (position / after).is_multiple_of(input.shape[axis]);
    macro_rules! sum {
        ($kind:ident, $list:ident) => {{
            let mut sums = $list.clone();
            for position in (0..sums.len()).filter(|position| !first(*position)) {
                sums[position] += sums[position - after];
            }
            Values::$kind(sums)
        }};
    }
    let values = match &input.values {
        Values::Float(list) => sum!(Float, list),
        Values::Double(list) => sum!(Double, list),
        other => return unsupported(format!("CumSum of {}", other.kind())),
    };
    Ok(Tensor::new(input.shape.clone(), values))
}
