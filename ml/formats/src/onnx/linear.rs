//! `LinearClassifier` and `LinearRegressor`.

use super::message::Node;
use super::operator::{Compute, OperatorContext, single_output, unsupported};
use super::product::Matrix;
use super::score::{Transform, argmax, classes};
use super::tensor::{Meter, OperatorResult, Tensor, wrong};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    match node.operator {
        "LinearClassifier" => classifier(node).map(Some),
        "LinearRegressor" => regressor(node).map(Some),
        _ => Ok(None),
    }
}

/// Weights and an intercept per target.
struct Linear {
    matrix: Matrix,
    intercepts: Vec<f32>,
}

impl Linear {
    fn new(coefficients: &[f32], intercepts: Vec<f32>, targets: usize) -> OperatorResult<Linear> {
        let inner = coefficients.len().checked_div(targets).unwrap_or(0);
        if inner == 0 || inner * targets != coefficients.len() {
            return wrong(format!(
                "{} coefficients for {targets} targets",
                coefficients.len()
            ));
        }
        Ok(Linear {
            matrix: Matrix::transposed(targets, inner, coefficients, false),
            intercepts,
        })
    }

    /// The scores of all targets, row by row.
    fn scores(&self, input: &Tensor, meter: &Meter) -> OperatorResult<(usize, Vec<f32>)> {
        let (rows, width) = input.matrix_shape()?;
        if width != self.matrix.inner {
            return wrong(format!("{width} columns for {} coefficients", self.matrix.inner));
        }
        meter.work(meter.reserve(&[rows, self.matrix.columns])?.saturating_mul(width))?;
        let start = (!self.intercepts.is_empty()).then(|| self.intercepts.repeat(rows));
        Ok((rows, self.matrix.apply(&input.to_floats()?, 1.0, start)))
    }
}

fn classifier(node: &Node<'_>) -> OperatorResult<Compute> {
    let intercepts = node.floats("intercepts")?;
    let targets = intercepts.len();
    let transform = Transform::read(node)?;
    let classes = classes(node, "classlabels_ints")?;
    let is_binary = targets == 1 && classes.len() == 2;
    if !is_binary && classes.len() != targets {
        return unsupported(format!(
            "LinearClassifier with {targets} scores for {} classes",
            classes.len()
        ));
    }
    let linear = Linear::new(&node.floats("coefficients")?, intercepts, targets)?;
    Ok(Box::new(move |inputs, meter| {
        let (rows, mut scores) = linear.scores(inputs.only()?, meter)?;
        if is_binary {
            let labels: Vec<usize> = scores.iter().map(|score| usize::from(*score > 0.0)).collect();
            // One score stands for the second class, and no transform is applied to it.
            let scores = scores
                .into_iter()
                .flat_map(|score| [1.0 - score, score])
                .collect();
            let labels = Tensor::new(vec![rows], classes.pick(&labels));
            return Ok(vec![labels, Tensor::floats(vec![rows, 2], scores)]);
        }
        let labels: Vec<usize> = scores.chunks(targets).map(argmax).collect();
        scores
            .chunks_mut(targets)
            .for_each(|row| transform.apply_fast(row));
        let labels = Tensor::new(vec![rows], classes.pick(&labels));
        Ok(vec![labels, Tensor::floats(vec![rows, targets], scores)])
    }))
}

fn regressor(node: &Node<'_>) -> OperatorResult<Compute> {
    let Some(targets) = node
        .int("targets")?
        .or(Some(1))
        .and_then(|targets| usize::try_from(targets).ok())
    else {
        return wrong("a negative number of targets");
    };
    let mut intercepts = node.floats("intercepts")?;
    if intercepts.len() != targets {
        intercepts.clear();
    }
    let transform = Transform::read(node)?;
    let linear = Linear::new(&node.floats("coefficients")?, intercepts, targets)?;
    if targets == 1 && transform != Transform::None {
        return unsupported("LinearRegressor with a transform");
    }
    single_output(move |inputs, meter| {
        let (rows, mut scores) = linear.scores(inputs.only()?, meter)?;
        scores
            .chunks_mut(targets)
            .for_each(|row| transform.apply_fast(row));
        Ok(Tensor::floats(vec![rows, targets], scores))
    })
}
