//! Operators that rearrange elements without arithmetic.

use std::iter::repeat_n;

use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, single_output, unsupported};
use super::tensor::{
    Meter, OperatorResult, RANK_MAX, Tensor, Values, broadcast, broadcast_offsets, each_type,
    outer_and_inner, resolve_axis, wrong,
};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let compute = match node.operator {
        // `Dropout` is a no-op at inference.
        "Identity" | "Dropout" => {
            single_output(|inputs, meter| shaped(inputs, meter, |input| Ok(input.shape.clone())))
        }
        "Reshape" => {
            let allow_zero = node.int("allowzero")?.unwrap_or(0) != 0;
            single_output(move |inputs, meter| {
                let target = inputs.get(1)?.as_ints()?;
                shaped(inputs, meter, |input| reshape(&input.shape, target, allow_zero))
            })
        }
        "Flatten" => {
            let axis = node.int("axis")?.unwrap_or(1);
            single_output(move |inputs, meter| shaped(inputs, meter, |input| flatten(&input.shape, axis)))
        }
        "Squeeze" => with_axes(node, squeeze),
        "Unsqueeze" => with_axes(node, unsqueeze),
        "Transpose" => transpose(node),
        "Concat" => concat(node),
        "Split" => split(node),
        "Expand" => single_output(expand),
        "Shape" => single_output(|inputs, _| {
            let shape = &inputs.only()?.shape;
            Ok(Tensor::ints(
                vec![shape.len()],
                shape.iter().map(|size| *size as i64).collect(),
            ))
        }),
        "ConstantOfShape" => constant_of_shape(node),
        "Constant" => constant(node),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// Reshapes the first input without changing its size.
fn shaped(
    inputs: &Inputs<'_>,
    meter: &Meter,
    shape: impl Fn(&Tensor) -> OperatorResult<Vec<usize>>,
) -> OperatorResult<Tensor> {
    let input = inputs.get(0)?;
    let shape = shape(input)?;
    if meter.reserve(&shape)? != input.values.len() {
        return wrong(format!("cannot reshape {:?} to {shape:?}", input.shape));
    }
    Ok(Tensor::new(shape, input.values.clone()))
}

/// 0 keeps a dimension, and -1 is inferred.
fn reshape(shape: &[usize], target: &[i64], allow_zero: bool) -> OperatorResult<Vec<usize>> {
    let known = |(axis, size): (usize, &i64)| match *size {
        -1 => Some(1),
        0 if !allow_zero => shape.get(axis).copied(),
        size => usize::try_from(size).ok(),
    };
    let sizes: Option<Vec<usize>> = target.iter().enumerate().map(known).collect();
    let Some(mut sizes) = sizes else {
        return wrong(format!("cannot reshape {shape:?} to {target:?}"));
    };
    if let Some(inferred) = target.iter().position(|size| *size == -1) {
        let rest = sizes
            .iter()
            .try_fold(1_usize, |product, size| product.checked_mul(*size));
        let size: usize = shape.iter().product();
        sizes[inferred] = size.checked_div(rest.unwrap_or(0)).unwrap_or(0);
    }
    Ok(sizes)
}

fn flatten(shape: &[usize], axis: i64) -> OperatorResult<Vec<usize>> {
    let axis = match axis {
        axis if axis == shape.len() as i64 => shape.len(),
        axis => resolve_axis(axis, shape.len())?,
    };
    let (before, after) = shape.split_at(axis);
    Ok(vec![before.iter().product(), after.iter().product()])
}

/// An operator whose axes are an attribute or, in later versions, an input.
fn with_axes(
    node: &Node<'_>,
    shape: fn(&[usize], &[i64]) -> OperatorResult<Vec<usize>>,
) -> OperatorResult<Compute> {
    let axes = node.ints("axes")?;
    single_output(move |inputs, meter| {
        let axes = match inputs.optional(1) {
            Some(axes) => axes.as_ints()?,
            None => &axes,
        };
        shaped(inputs, meter, |input| shape(&input.shape, axes))
    })
}

fn squeeze(shape: &[usize], axes: &[i64]) -> OperatorResult<Vec<usize>> {
    let axes: OperatorResult<Vec<usize>> = axes.iter().map(|axis| resolve_axis(*axis, shape.len())).collect();
    let axes = axes?;
    let is_retained =
        |(axis, size): &(usize, &usize)| if axes.is_empty() { **size != 1 } else { !axes.contains(axis) };
    Ok(shape
        .iter()
        .enumerate()
        .filter(is_retained)
        .map(|(_, size)| *size)
        .collect())
}

fn unsqueeze(shape: &[usize], axes: &[i64]) -> OperatorResult<Vec<usize>> {
    let rank = shape.len() + axes.len();
    if rank > RANK_MAX {
        return wrong(format!("{rank} dimensions"));
    }
    let axes: OperatorResult<Vec<usize>> = axes.iter().map(|axis| resolve_axis(*axis, rank)).collect();
    let axes = axes?;
    let mut sizes = shape.iter();
    let size = |axis: usize| if axes.contains(&axis) { Some(1) } else { sizes.next().copied() };
    match (0..rank).map(size).collect() {
        Some(sizes) => Ok(sizes),
        None => wrong("an axis is named twice"),
    }
}

fn transpose(node: &Node<'_>) -> OperatorResult<Compute> {
    let order = node.ints("perm")?;
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let rank = input.shape.len();
        let order: Vec<usize> = if order.is_empty() {
            (0..rank).rev().collect()
        } else {
            let order: OperatorResult<_> = order.iter().map(|axis| resolve_axis(*axis, rank)).collect();
            order?
        };
        let all = (0..rank).all(|axis| order.contains(&axis));
        if order.len() != rank || !all {
            return wrong(format!("the order {order:?} of {rank} dimensions"));
        }
        let shape: Vec<usize> = order.iter().map(|axis| input.shape[*axis]).collect();
        meter.reserve(&shape)?;
        let mut offsets = vec![0];
        for axis in order {
            let stride = outer_and_inner(&input.shape, axis).1;
            let indices = 0..input.shape[axis];
            let next = |offset: usize| indices.clone().map(move |index| offset + index * stride);
            offsets = offsets.into_iter().flat_map(next).collect();
        }
        Ok(Tensor::new(shape, input.values.pick(&offsets)))
    })
}

fn concat(node: &Node<'_>) -> OperatorResult<Compute> {
    let axis = node.int("axis")?.unwrap_or(1);
    single_output(move |inputs, meter| {
        let inputs = inputs.all()?;
        let Some(first) = inputs.first() else {
            return wrong("it has no input");
        };
        let axis = first.axis(axis)?;
        let mut shape = first.shape.clone();
        shape[axis] = 0;
        for input in &inputs {
            let same = input.shape.len() == shape.len()
                && (0..shape.len()).all(|other| other == axis || input.shape[other] == shape[other]);
            if !same {
                return wrong(format!("the shapes {:?} and {:?}", first.shape, input.shape));
            }
            shape[axis] += input.shape[axis];
        }
        meter.reserve(&shape)?;
        let (blocks, _) = outer_and_inner(&shape, axis);
        macro_rules! join {
            ($kind:ident) => {{
                let mut lists = Vec::with_capacity(inputs.len());
                for input in &inputs {
                    match &input.values {
                        Values::$kind(list) => lists.push((list, list.len() / blocks.max(1))),
                        other => {
                            return wrong(format!(
                                "cannot concatenate {} with other types",
                                other.kind()
                            ));
                        }
                    }
                }
                let mut joined = Vec::with_capacity(shape.iter().product());
                for block in 0..blocks {
                    for (list, length) in &lists {
                        joined.extend_from_slice(&list[block * length..(block + 1) * length]);
                    }
                }
                Values::$kind(joined)
            }};
        }
        let values = match &first.values {
            Values::Float(_) => join!(Float),
            Values::Double(_) => join!(Double),
            Values::Int(_) => join!(Int),
            Values::Bool(_) => join!(Bool),
            Values::Text(_) => join!(Text),
        };
        Ok(Tensor::new(shape, values))
    })
}

/// `Split`, with sizes from an input or attribute, or else into equal parts.
fn split(node: &Node<'_>) -> OperatorResult<Compute> {
    let axis = node.int("axis")?.unwrap_or(0);
    let sizes = node.ints("split")?;
    let parts = node.outputs.len();
    Ok(Box::new(move |inputs, meter| {
        let input = inputs.get(0)?;
        let axis = input.axis(axis)?;
        let length = input.shape[axis];
        let sizes = match inputs.optional(1) {
            Some(sizes) => sizes.as_ints()?.to_vec(),
            None if sizes.is_empty() => {
                let part = length.div_ceil(parts.max(1));
                let from = |index: usize| (index * part).min(length);
                (0..parts)
                    .map(|index| (from(index + 1) - from(index)) as i64)
                    .collect()
            }
            None => sizes.clone(),
        };
        if sizes.len() != parts {
            return wrong(format!("{} parts for {parts} outputs", sizes.len()));
        }
        let (before, after) = outer_and_inner(&input.shape, axis);
        let mut start = 0_usize;
        let mut tensors = Vec::new();
        for size in sizes {
            let end = usize::try_from(size)
                .ok()
                .and_then(|size| start.checked_add(size));
            let Some(end) = end.filter(|end| *end <= length) else {
                return wrong(format!("a part of {size} of {length}"));
            };
            let mut shape = input.shape.clone();
            shape[axis] = end - start;
            meter.reserve(&shape)?;
            let rows = |block: usize| (block * length + start) * after..(block * length + end) * after;
            let offsets: Vec<usize> = (0..before).flat_map(rows).collect();
            tensors.push(Tensor::new(shape, input.values.pick(&offsets)));
            start = end;
        }
        Ok(tensors)
    }))
}

fn expand(inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Tensor> {
    let input = inputs.get(0)?;
    let target: Option<Vec<usize>> = sizes(inputs.get(1)?)?;
    let Some(target) = target else {
        return wrong("a negative size");
    };
    let shape = broadcast(&input.shape, &target)?;
    meter.reserve(&shape)?;
    let values = input.values.pick(&broadcast_offsets(&input.shape, &shape));
    Ok(Tensor::new(shape, values))
}

fn sizes(tensor: &Tensor) -> OperatorResult<Option<Vec<usize>>> {
    let sizes = tensor.as_ints()?.iter();
    Ok(sizes.map(|size| usize::try_from(*size).ok()).collect())
}

fn constant_of_shape(node: &Node<'_>) -> OperatorResult<Compute> {
    let value = node.tensor("value")?;
    let value = value.map_or(Values::Float(vec![0.0]), |tensor| tensor.values);
    if value.len() != 1 {
        return wrong("its value is not a single element");
    }
    single_output(move |inputs, meter| {
        let Some(shape) = sizes(inputs.only()?)? else {
            return wrong("a negative size");
        };
        let size = meter.reserve(&shape)?;
        let values = each_type!(&value, value => repeat_n(&value[0], size).cloned().collect());
        Ok(Tensor::new(shape, values))
    })
}

fn constant(node: &Node<'_>) -> OperatorResult<Compute> {
    let value = if let Some(tensor) = node.tensor("value")? {
        tensor
    } else if let Some(value) = node.float("value_float")? {
        Tensor::floats(Vec::new(), vec![value])
    } else if let Some(value) = node.int("value_int")? {
        Tensor::ints(Vec::new(), vec![value])
    } else if node.has("value_floats") {
        let values = node.floats("value_floats")?;
        Tensor::floats(vec![values.len()], values)
    } else if node.has("value_ints") {
        let values = node.ints("value_ints")?;
        Tensor::ints(vec![values.len()], values)
    } else {
        return unsupported("a Constant that is not a tensor, float or int");
    };
    single_output(move |_, meter| {
        meter.reserve(&value.shape)?;
        Ok(value.clone())
    })
}
