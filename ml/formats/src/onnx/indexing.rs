//! Operators that pick elements by their position.

use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, single_output};
use super::tensor::{Meter, OperatorError, OperatorResult, Tensor, outer_and_inner, wrong};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let axis = node.int("axis")?.unwrap_or(0);
    let compute = match node.operator {
        "Gather" => single_output(move |inputs, meter| gather(inputs, meter, axis)),
        "GatherElements" => single_output(move |inputs, meter| gather_elements(inputs, meter, axis)),
        "ArrayFeatureExtractor" => single_output(extract_features),
        "Slice" => slice(node),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// Resolves an index. Negative values count from the end.
fn resolve_index(index: i64, length: usize) -> OperatorResult<usize> {
    let from_start = if index < 0 { index + length as i64 } else { index };
    let found = usize::try_from(from_start).ok().filter(|index| *index < length);
    found.ok_or_else(|| OperatorError::Graph(format!("index {index} of {length}")))
}

fn gather(inputs: &Inputs<'_>, meter: &Meter, axis: i64) -> OperatorResult<Tensor> {
    let data = inputs.get(0)?;
    let indices = inputs.get(1)?;
    let axis = data.axis(axis)?;
    let length = data.shape[axis];
    let shape = [&data.shape[..axis], &indices.shape, &data.shape[axis + 1..]].concat();
    meter.reserve(&shape)?;
    let picked: OperatorResult<Vec<usize>> = indices
        .as_ints()?
        .iter()
        .map(|index| resolve_index(*index, length))
        .collect();
    let picked = picked?;
    let (before, after) = outer_and_inner(&data.shape, axis);
    let mut offsets = Vec::with_capacity(before * picked.len() * after);
    for block in 0..before {
        for index in &picked {
            let start = (block * length + index) * after;
            offsets.extend(start..start + after);
        }
    }
    Ok(Tensor::new(shape, data.values.pick(&offsets)))
}

/// Selects columns, or elements of a single row, by index.
fn extract_features(inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Tensor> {
    let data = inputs.get(0)?;
    let columns = inputs.get(1)?;
    let Some((width, before)) = data.shape.split_last() else {
        return wrong("its input has no columns");
    };
    let rows: usize = before.iter().product();
    let columns: OperatorResult<Vec<usize>> = columns
        .as_ints()?
        .iter()
        .map(|column| resolve_index(*column, *width))
        .collect();
    let columns = columns?;
    let mut shape = if before.is_empty() { vec![1] } else { before.to_vec() };
    shape.push(columns.len());
    meter.reserve(&shape)?;
    let row = |row: usize| columns.iter().map(move |column| row * width + column);
    let offsets: Vec<usize> = (0..rows).flat_map(row).collect();
    Ok(Tensor::new(shape, data.values.pick(&offsets)))
}

fn gather_elements(inputs: &Inputs<'_>, meter: &Meter, axis: i64) -> OperatorResult<Tensor> {
    let data = inputs.get(0)?;
    let indices = inputs.get(1)?;
    let axis = data.axis(axis)?;
    let others_match = data.shape.len() == indices.shape.len()
        && (0..data.shape.len()).all(|other| other == axis || data.shape[other] >= indices.shape[other]);
    if !others_match {
        return wrong(format!("the shapes {:?} and {:?}", data.shape, indices.shape));
    }
    let size = meter.reserve(&indices.shape)?;
    let mut offsets = Vec::with_capacity(size);
    for (position, index) in indices.as_ints()?.iter().enumerate() {
        let mut offset = 0;
        let mut stride = 1;
        let mut rest = position;
        for other in (0..data.shape.len()).rev() {
            let coordinate = rest % indices.shape[other];
            rest /= indices.shape[other];
            let coordinate = if other == axis {
                resolve_index(*index, data.shape[axis])?
            } else {
                coordinate
            };
            offset += coordinate * stride;
            stride *= data.shape[other];
        }
        offsets.push(offset);
    }
    Ok(Tensor::new(indices.shape.clone(), data.values.pick(&offsets)))
}

/// `Slice`, whose bounds were attributes before version 10 and are inputs since.
fn slice(node: &Node<'_>) -> OperatorResult<Compute> {
    let attributes = [
        node.ints("starts")?,
        node.ints("ends")?,
        node.ints("axes")?,
        Vec::new(),
    ];
    single_output(move |inputs, meter| {
        let data = inputs.get(0)?;
        let list = |position: usize| match inputs.optional(position) {
            Some(list) => list.as_ints(),
            None => Ok(&attributes[position - 1][..]),
        };
        let starts = list(1)?;
        let ends = list(2)?;
        let axes = list(3)?;
        let steps = list(4)?;
        if ends.len() != starts.len() || (!axes.is_empty() && axes.len() != starts.len()) {
            return wrong("its starts, ends and axes differ in number");
        }
        let mut shape = data.shape.clone();
        let mut selected: Vec<Vec<usize>> = shape.iter().map(|length| (0..*length).collect()).collect();
        for position in 0..starts.len() {
            let axis = data.axis(axes.get(position).copied().unwrap_or(position as i64))?;
            let step = steps.get(position).copied().unwrap_or(1);
            meter.work(data.shape[axis])?;
            selected[axis] = range(starts[position], ends[position], step, data.shape[axis])?;
            shape[axis] = selected[axis].len();
        }
        meter.reserve(&shape)?;
        let mut offsets = vec![0];
        for (axis, selected) in selected.iter().enumerate() {
            let stride = outer_and_inner(&data.shape, axis).1;
            let next = |offset: usize| selected.iter().map(move |index| offset + index * stride);
            offsets = offsets.into_iter().flat_map(next).collect();
        }
        Ok(Tensor::new(shape, data.values.pick(&offsets)))
    })
}

/// The indices of a slice. Bounds are clamped to `length`, and negative ones count from the end.
fn range(start: i64, end: i64, step: i64, length: usize) -> OperatorResult<Vec<usize>> {
    let length = length as i64;
    let offset = |value: i64| {
        if value < 0 { value.saturating_add(length) } else { value }
    };
    let Ok(stride) = usize::try_from(step.unsigned_abs()) else {
        return wrong("a step that is too large");
    };
    match step {
        0 => wrong("a step of 0"),
        1.. => {
            let start = offset(start).clamp(0, length);
            let end = offset(end).clamp(0, length);
            Ok((start as usize..end.max(start) as usize)
                .step_by(stride)
                .collect())
        }
        _ => {
            let start = offset(start).clamp(-1, length - 1);
            let end = offset(end).clamp(-1, length - 1);
            let offsets = (end + 1..start + 1).rev().step_by(stride);
            Ok(offsets.map(|offset| offset as usize).collect())
        }
    }
}
