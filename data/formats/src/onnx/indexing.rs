//! Operators that pick elements by their position.

use super::message::Node;
use super::operator::{Compute, Inputs, Place, one};
use super::tensor::{Done, Fault, Meter, Tensor, around, wrong};

pub(super) fn read(node: &Node<'_>, _: &Place<'_>) -> Done<Option<Compute>> {
    let axis = node.int("axis")?.unwrap_or(0);
    let compute = match node.operator {
        "Gather" => one(move |inputs, meter| gather(inputs, meter, axis)),
        "GatherElements" => one(move |inputs, meter| gather_elements(inputs, meter, axis)),
        "ArrayFeatureExtractor" => one(extract_features),
        "Slice" => slice(node),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// Resolves an index. Negative values count from the end.
fn index_of(index: i64, length: usize) -> Done<usize> {
    let from_start = if index < 0 { index + length as i64 } else { index };
    let found = usize::try_from(from_start).ok().filter(|index| *index < length);
    found.ok_or_else(|| Fault::Graph(format!("index {index} of {length}")))
}

fn gather(inputs: &Inputs<'_>, meter: &Meter, axis: i64) -> Done<Tensor> {
    let (data, indices) = (inputs.get(0)?, inputs.get(1)?);
    let axis = data.axis(axis)?;
    let length = data.shape[axis];
    let shape = [&data.shape[..axis], &indices.shape, &data.shape[axis + 1..]].concat();
    meter.fill(&shape)?;
    let picked: Done<Vec<usize>> = indices
        .as_ints()?
        .iter()
        .map(|index| index_of(*index, length))
        .collect();
    let picked = picked?;
    let (before, after) = around(&data.shape, axis);
    let mut places = Vec::with_capacity(before * picked.len() * after);
    for block in 0..before {
        for index in &picked {
            let start = (block * length + index) * after;
            places.extend(start..start + after);
        }
    }
    Ok(Tensor::new(shape, data.values.pick(&places)))
}

/// Selects columns, or elements of a single row, by index.
fn extract_features(inputs: &Inputs<'_>, meter: &Meter) -> Done<Tensor> {
    let (data, columns) = (inputs.get(0)?, inputs.get(1)?);
    let Some((width, before)) = data.shape.split_last() else {
        return wrong("its input has no columns");
    };
    let rows: usize = before.iter().product();
    let columns: Done<Vec<usize>> = columns
        .as_ints()?
        .iter()
        .map(|column| index_of(*column, *width))
        .collect();
    let columns = columns?;
    let mut shape = if before.is_empty() {
        vec![1]
    } else {
        before.to_vec()
    };
    shape.push(columns.len());
    meter.fill(&shape)?;
    let row = |row: usize| columns.iter().map(move |column| row * width + column);
    let places: Vec<usize> = (0..rows).flat_map(row).collect();
    Ok(Tensor::new(shape, data.values.pick(&places)))
}

fn gather_elements(inputs: &Inputs<'_>, meter: &Meter, axis: i64) -> Done<Tensor> {
    let (data, indices) = (inputs.get(0)?, inputs.get(1)?);
    let axis = data.axis(axis)?;
    let others_match = data.shape.len() == indices.shape.len()
        && (0..data.shape.len()).all(|other| other == axis || data.shape[other] >= indices.shape[other]);
    if !others_match {
        return wrong(format!("the shapes {:?} and {:?}", data.shape, indices.shape));
    }
    let size = meter.fill(&indices.shape)?;
    let mut places = Vec::with_capacity(size);
    for (position, index) in indices.as_ints()?.iter().enumerate() {
        let (mut place, mut stride, mut rest) = (0, 1, position);
        for other in (0..data.shape.len()).rev() {
            let own = rest % indices.shape[other];
            rest /= indices.shape[other];
            let own = if other == axis {
                index_of(*index, data.shape[axis])?
            } else {
                own
            };
            place += own * stride;
            stride *= data.shape[other];
        }
        places.push(place);
    }
    Ok(Tensor::new(indices.shape.clone(), data.values.pick(&places)))
}

/// `Slice`, whose bounds were attributes before version 10 and are inputs since.
fn slice(node: &Node<'_>) -> Done<Compute> {
    let attributes = [
        node.ints("starts")?,
        node.ints("ends")?,
        node.ints("axes")?,
        Vec::new(),
    ];
    one(move |inputs, meter| {
        let data = inputs.get(0)?;
        let list = |position: usize| match inputs.optional(position) {
            Some(list) => list.as_ints(),
            None => Ok(&attributes[position - 1][..]),
        };
        let (starts, ends, axes, steps) = (list(1)?, list(2)?, list(3)?, list(4)?);
        if ends.len() != starts.len() || (!axes.is_empty() && axes.len() != starts.len()) {
            return wrong("its starts, ends and axes differ in number");
        }
        let mut shape = data.shape.clone();
        let mut kept: Vec<Vec<usize>> = shape.iter().map(|length| (0..*length).collect()).collect();
        for position in 0..starts.len() {
            let axis = data.axis(axes.get(position).copied().unwrap_or(position as i64))?;
            let step = steps.get(position).copied().unwrap_or(1);
            meter.work(data.shape[axis])?;
            kept[axis] = range((starts[position], ends[position], step), data.shape[axis])?;
            shape[axis] = kept[axis].len();
        }
        meter.fill(&shape)?;
        let mut places = vec![0];
        for (axis, kept) in kept.iter().enumerate() {
            let stride = around(&data.shape, axis).1;
            let next = |place: usize| kept.iter().map(move |index| place + index * stride);
            places = places.into_iter().flat_map(next).collect();
        }
        Ok(Tensor::new(shape, data.values.pick(&places)))
    })
}

/// The indices of a slice. Bounds are clamped to `length`, and negative ones count from the end.
fn range((start, end, step): (i64, i64, i64), length: usize) -> Done<Vec<usize>> {
    let length = length as i64;
    let place = |value: i64| {
        if value < 0 {
            value.saturating_add(length)
        } else {
            value
        }
    };
    let Ok(stride) = usize::try_from(step.unsigned_abs()) else {
        return wrong("a step that is too large");
    };
    match step {
        0 => wrong("a step of 0"),
        1.. => {
            let (start, end) = (place(start).clamp(0, length), place(end).clamp(0, length));
            Ok((start as usize..end.max(start) as usize)
                .step_by(stride)
                .collect())
        }
        _ => {
            let (start, end) = (
                place(start).clamp(-1, length - 1),
                place(end).clamp(-1, length - 1),
            );
            let places = (end + 1..start + 1).rev().step_by(stride);
            Ok(places.map(|place| place as usize).collect())
        }
    }
}
