//! Operators that search or accumulate along a dimension: `ArgMax`, `ArgMin`, `TopK`, `CumSum`.

use std::cmp::Ordering;

use super::message::Node;
use super::operator::{Compute, Inputs, Place, one, unsupported};
use super::tensor::{Done, Meter, Tensor, Values, around, wrong};

pub(super) fn read(node: &Node<'_>, _: &Place<'_>) -> Done<Option<Compute>> {
    let compute = match node.operator {
        "ArgMax" => find(node, |best, next| next > best),
        "ArgMin" => find(node, |best, next| next < best),
        "TopK" => top(node),
        "CumSum" if node.int("exclusive")?.unwrap_or(0) == 0 && node.int("reverse")?.unwrap_or(0) == 0 => {
            one(running_sum)
        }
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// Converts to `double`, which preserves the order of the values that occur.
fn numbers(tensor: &Tensor) -> Done<Vec<f64>> {
    match &tensor.values {
        Values::Float(list) => Ok(list.iter().map(|value| f64::from(*value)).collect()),
        Values::Double(list) => Ok(list.clone()),
        Values::Int(list) => Ok(list.iter().map(|value| *value as f64).collect()),
        other => wrong(format!("it takes numbers, not {}", other.kind())),
    }
}

/// The index of the first extremum along an axis.
fn find(node: &Node<'_>, beats: fn(f64, f64) -> bool) -> Done<Compute> {
    let axis = node.int("axis")?.unwrap_or(0);
    let keeps = node.int("keepdims")?.unwrap_or(1) != 0;
    if node.int("select_last_index")?.unwrap_or(0) != 0 {
        return unsupported(format!("{} of the last index", node.operator));
    }
    one(move |inputs, meter| {
        let input = inputs.only()?;
        let axis = input.axis(axis)?;
        let (before, after) = around(&input.shape, axis);
        let length = input.shape[axis];
        if length == 0 {
            return wrong("a dimension of 0");
        }
        let mut shape = input.shape.clone();
        shape[axis] = 1;
        meter.fill(&shape)?;
        meter.work(input.values.len())?;
        let numbers = numbers(input)?;
        let mut found = Vec::with_capacity(before * after);
        for start in (0..before).flat_map(|block| (0..after).map(move |inner| block * length * after + inner))
        {
            let at = |index: usize| numbers[start + index * after];
            let better = |best: usize, next: usize| if beats(at(best), at(next)) { next } else { best };
            found.push((1..length).fold(0, better) as i64);
        }
        if !keeps {
            shape.remove(axis);
        }
        Ok(Tensor::ints(shape, found))
    })
}

/// `TopK` over the last dimension, returning values and indices. Ties go to the first.
fn top(node: &Node<'_>) -> Done<Compute> {
    let (axis, largest) = (
        node.int("axis")?.unwrap_or(-1),
        node.int("largest")?.unwrap_or(1) != 0,
    );
    let own = node.int("k")?;
    Ok(Box::new(move |inputs, meter| {
        let input = inputs.get(0)?;
        let axis = input.axis(axis)?;
        let wanted = match inputs.optional(1) {
            Some(wanted) => wanted.as_ints()?.first().copied(),
            None => own,
        };
        let length = input.shape[axis];
        let wanted = wanted.and_then(|wanted| usize::try_from(wanted).ok());
        let Some(wanted) = wanted.filter(|wanted| *wanted <= length && length > 0) else {
            return wrong(format!("k is missing or out of range for length {length}"));
        };
        if axis + 1 != input.shape.len() {
            return unsupported("TopK over a dimension other than the last");
        }
        let mut shape = input.shape.clone();
        shape[axis] = wanted;
        meter.fill(&shape)?;
        meter.work(input.values.len() * (length.ilog2() as usize + 1))?;
        let numbers = numbers(input)?;
        let mut places = Vec::new();
        let mut indices = Vec::new();
        for start in (0..numbers.len()).step_by(length) {
            let mut order: Vec<usize> = (0..length).collect();
            order.sort_by(|left, right| {
                let (left, right) = (numbers[start + left], numbers[start + right]);
                let ascending = left.partial_cmp(&right).unwrap_or(Ordering::Equal);
                if largest { ascending.reverse() } else { ascending }
            });
            places.extend(order[..wanted].iter().map(|index| start + index));
            indices.extend(order[..wanted].iter().map(|index| *index as i64));
        }
        let values = Tensor::new(shape.clone(), input.values.pick(&places));
        Ok(vec![values, Tensor::ints(shape, indices)])
    }))
}

fn running_sum(inputs: &Inputs<'_>, meter: &Meter) -> Done<Tensor> {
    let (input, axis) = (inputs.get(0)?, inputs.get(1)?);
    let axis = input.axis(axis.as_ints()?.first().copied().unwrap_or(0))?;
    meter.fill(&input.shape)?;
    let (_, after) = around(&input.shape, axis);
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
