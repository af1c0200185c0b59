//! `Scan`: applies a subgraph to successive slices of its inputs. Converted nearest-neighbor models use it for distances.

use super::message::Node;
use super::operator::{Compute, OperatorContext, unsupported};
use super::plan::Plan;
use super::tensor::{Meter, OperatorResult, Tensor, outer_and_inner, size, wrong};

/// Overhead per iteration, in elementary operations and in elements.
const STEP_WORK: usize = 1 << 10;
const STEP_CELLS: usize = 1 << 6;

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    if node.operator != "Scan" {
        return Ok(None);
    }
    let Some(body) = node.graph("body")? else {
        return wrong("it has no body");
    };
    let axes = [
        "scan_input_axes",
        "scan_output_axes",
        "scan_input_directions",
        "scan_output_directions",
    ];
    for name in axes {
        if node.ints(name)?.iter().any(|value| *value != 0) {
            return unsupported(format!("Scan with {name}"));
        }
    }
    let parts = usize::try_from(node.int("num_scan_inputs")?.unwrap_or(0)).unwrap_or(0);
    let Some(states) = body
        .inputs
        .len()
        .checked_sub(parts)
        .filter(|states| *states <= body.outputs.len())
    else {
        return wrong("its inputs do not match those of its body");
    };
    let outputs: Vec<&str> = body.outputs.iter().map(|output| output.name).collect();
    if context.nested {
        return unsupported("Scan within Scan");
    }
    let plan = Plan::read(&body, true, &[("", context.version)], &outputs, context.meter)?;
    Ok(Some(Box::new(move |inputs, meter| {
        let inputs = inputs.all()?;
        if inputs.len() != states + parts || parts == 0 {
            return wrong("its inputs do not match those of its body");
        }
        let (first, scanned) = inputs.split_at(states);
        let length = scanned[0].shape.first().copied().unwrap_or(0);
        if length == 0 || scanned.iter().any(|input| input.shape.first() != Some(&length)) {
            return wrong("its inputs differ in length, or are empty");
        }
        let mut operands: Vec<Tensor> = first.iter().map(|state| (*state).clone()).collect();
        let mut collected = Vec::new();
        let remaining = meter.remaining();
        let mut retained = 0;
        for step in 0..length {
            meter.work(STEP_WORK)?;
            operands.truncate(states);
            operands.extend(scanned.iter().map(|input| slice_at(input, step)));
            let mut results = plan.run(&operands, meter)?;
            let rest = results.split_off(states);
            operands = results;
            retained += size(&rest) + STEP_CELLS;
            meter.release(remaining, retained + size(&operands));
            collected.push(rest);
        }
        let mut outputs = operands;
        for output in 0..collected[0].len() {
            outputs.push(stack(&collected, output, meter)?);
        }
        Ok(outputs)
    })))
}

/// The slice at `index` along the first dimension.
fn slice_at(input: &Tensor, index: usize) -> Tensor {
    let (_, size) = outer_and_inner(&input.shape, 0);
    let offsets: Vec<usize> = (index * size..(index + 1) * size).collect();
    Tensor::new(input.shape[1..].to_vec(), input.values.pick(&offsets))
}

/// Stacks one output across all iterations.
fn stack(steps: &[Vec<Tensor>], output: usize, meter: &Meter) -> OperatorResult<Tensor> {
    let first = &steps[0][output];
    let shape = [&[steps.len()], &first.shape[..]].concat();
    let mut values = Vec::with_capacity(meter.reserve(&shape)?);
    for step in steps {
        if step[output].shape != first.shape {
            return wrong("the shape of an output changes from step to step");
        }
        values.extend(step[output].to_floats()?);
    }
    Ok(Tensor::floats(shape, values))
}
