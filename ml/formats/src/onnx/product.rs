//! Matrix products, accumulated in ONNX Runtime's order.
//!
//! Its kernels accumulate each element with fused multiply-add, one block of the inner dimension at a time, and then sum the
//! blocks. For a single row some of its operators use a different order, which can change the last bit. Covey always returns the
//! batched result.

use super::function::fused;
use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, single_output, unsupported};
use super::tensor::{Meter, OperatorResult, Tensor, Values, broadcast, broadcast_offsets, wrong};

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let compute = match node.operator {
        "MatMul" => matmul(context),
        FUSED => fused_batch_norm(node, context),
        "Gemm" => gemm(node, context),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// The operator name for a product fused with a batch normalization.
pub(super) const FUSED: &str = "Gemm with BatchNormalization";

/// The right-hand operand of a product, shared by many rows.
#[derive(Debug)]
pub(super) struct Matrix {
    /// The inner dimension.
    pub(super) inner: usize,
    pub(super) columns: usize,
    /// `inner` rows of `columns` numbers.
    values: Vec<f32>,
    /// Block size along the inner dimension.
    block: usize,
}

impl Matrix {
    /// From `inner` rows of `columns` numbers. ONNX Runtime packs constant matrices with a different block size.
    pub(super) fn new(inner: usize, columns: usize, values: Vec<f32>, packed: bool) -> Matrix {
        Matrix {
            inner,
            columns,
            values,
            block: if packed { 256 } else { block_size(inner, columns) },
        }
    }

    /// From `columns` rows of `inner` numbers.
    pub(super) fn transposed(columns: usize, inner: usize, values: &[f32], packed: bool) -> Matrix {
        let column = |row: usize| (0..columns).map(move |column| values[column * inner + row]);
        let values = (0..inner).flat_map(column).collect();
        Matrix::new(inner, columns, values, packed)
    }

    /// Adds `scale * rows * self` to `sums`, which has `columns` values per row. `None` starts from zero.
    pub(super) fn apply(&self, rows: &[f32], scale: f32, sums: Option<Vec<f32>>) -> Vec<f32> {
        let count = rows.len().checked_div(self.inner).unwrap_or(0);
        let has_initial = sums.is_some();
        let mut sums = sums.unwrap_or_else(|| vec![0.0; count * self.columns]);
        if self.columns == 0 || self.inner == 0 {
            return sums;
        }
        let mut products = vec![0.0; self.columns];
        for (row, sums) in rows.chunks(self.inner).zip(sums.chunks_mut(self.columns)) {
            let blocks = row
                .chunks(self.block)
                .zip(self.values.chunks(self.block * self.columns));
            for (position, (row, matrix)) in blocks.enumerate() {
                products.fill(0.0);
                for (value, weights) in row.iter().zip(matrix.chunks(self.columns)) {
                    for (product, weight) in products.iter_mut().zip(weights) {
                        *product = fused(*value, *weight, *product);
                    }
                }
                for (sum, product) in sums.iter_mut().zip(&products) {
                    *sum = if has_initial || position > 0 {
                        fused(*product, scale, *sum)
                    } else {
                        product * scale
                    };
                }
            }
        }
        sums
    }
}

/// Rejects an empty inner dimension.
fn require_nonzero(inner: usize) -> OperatorResult<usize> {
    match inner {
        0 => wrong("a product of no columns"),
        _ => Ok(inner),
    }
}

/// The block size of the inner dimension that ONNX Runtime chooses for a matrix that is not packed.
fn block_size(inner: usize, columns: usize) -> usize {
    let mut block = 128;
    let mut width = 128;
    if columns < inner {
        while width > 16 && width / 2 >= columns {
            block *= 2;
            width /= 2;
        }
    }
    block
}

/// `MatMul` of a tensor of any rank with a matrix or vector.
fn matmul(context: &OperatorContext<'_>) -> OperatorResult<Compute> {
    let fixed = context.constant(1).map(|right| matrix(right, false, true));
    let fixed = fixed.transpose()?.flatten();
    single_output(move |inputs, meter| {
        let left = inputs.get(0)?;
        let right = inputs.get(1)?;
        let (inner, columns, end) = match right.shape[..] {
            [inner] => (inner, 1, vec![]),
            [inner, columns] => (inner, columns, vec![columns]),
            _ => return unsupported(format!("MatMul with {:?}", right.shape)),
        };
        let before = match left.shape.split_last() {
            Some((last, before)) if *last == inner => before,
            _ => return wrong(format!("the shapes {:?} and {:?}", left.shape, right.shape)),
        };
        let shape = [before, &end].concat();
        meter.work(meter.reserve(&shape)?.saturating_mul(require_nonzero(inner)?))?;
        let values = match (&left.values, &right.values, &fixed) {
            (Values::Float(rows), Values::Float(_), Some(fixed)) => {
                Values::Float(fixed.apply(rows, 1.0, None))
            }
            (Values::Float(rows), Values::Float(column), None) if columns == 1 => {
                Values::Float(rows.chunks(inner.max(1)).map(|row| dot(row, column)).collect())
            }
            (Values::Float(rows), Values::Float(weights), None) => {
                let matrix = Matrix::new(inner, columns, weights.clone(), false);
                Values::Float(matrix.apply(rows, 1.0, None))
            }
            (Values::Double(rows), Values::Double(weights), _) => {
                Values::Double(double_products(rows, weights, inner, columns))
            }
            (left, right, _) => return wrong(format!("it multiplies {} by {}", left.kind(), right.kind())),
        };
        Ok(Tensor::new(shape, values))
    })
}

/// The product of a row and a single column, which ONNX Runtime adds in eight lanes without fused multiply-add.
fn dot(row: &[f32], column: &[f32]) -> f32 {
    let mut lanes = [0.0_f32; 8];
    for (values, weights) in row.chunks(8).zip(column.chunks(8)) {
        for ((lane, value), weight) in lanes.iter_mut().zip(values).zip(weights) {
            *lane += value * weight;
        }
    }
    let half = |start: usize| lanes[start] + lanes[start + 1] + lanes[start + 2] + lanes[start + 3];
    half(0) + half(4)
}

/// A tensor as the right side of a product, if it is a matrix of `float`.
fn matrix(tensor: &Tensor, transposed: bool, packed: bool) -> OperatorResult<Option<Matrix>> {
    let ([rows, columns], Values::Float(values)) = (&tensor.shape[..], &tensor.values) else {
        return Ok(None);
    };
    Ok(Some(if transposed {
        Matrix::transposed(*rows, *columns, values, packed)
    } else {
        Matrix::new(*rows, *columns, values.clone(), packed)
    }))
}

fn double_products(rows: &[f64], weights: &[f64], inner: usize, columns: usize) -> Vec<f64> {
    let mut products = Vec::new();
    for row in rows.chunks(inner.max(1)) {
        let mut sums = vec![0.0; columns];
        for (value, weights) in row.iter().zip(weights.chunks(columns.max(1))) {
            for (sum, weight) in sums.iter_mut().zip(weights) {
                *sum = value.mul_add(*weight, *sum);
            }
        }
        products.extend(sums);
    }
    products
}

/// A product with a batch normalization folded into its weights, as in ONNX Runtime. Takes the inputs of both.
fn fused_batch_norm(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Compute> {
    let column = |input: usize| match context.constant(input).map(|tensor| &tensor.values) {
        Some(Values::Float(list)) => Ok(list),
        _ => unsupported("BatchNormalization of a product with non-float weights"),
    };
    let weights = column(1)?;
    let scales = column(2)?;
    let offsets = column(3)?;
    let means = column(4)?;
    let variances = column(5)?;
    let columns = scales.len();
    let same = [offsets, means, variances]
        .iter()
        .all(|list| list.len() == columns);
    if !same || !weights.len().is_multiple_of(columns.max(1)) {
        return wrong(format!("{columns} scales do not fit the other numbers"));
    }
    let epsilon = node.float("epsilon")?.unwrap_or(1e-5);
    let slopes = scales
        .iter()
        .zip(variances)
        .map(|(scale, variance)| scale / (variance + epsilon).sqrt());
    let slopes: Vec<f32> = slopes.collect();
    let weights = weights
        .iter()
        .zip(slopes.iter().cycle())
        .map(|(weight, slope)| weight * slope);
    let start = (0..columns).map(|column| offsets[column] - means[column] * slopes[column]);
    let start: Vec<f32> = start.collect();
    let weights: Vec<f32> = weights.collect();
    let matrix = Matrix::new(weights.len() / columns.max(1), columns, weights, true);
    single_output(move |inputs, meter| {
        let left = inputs.get(0)?;
        let (Values::Float(rows), (count, width)) = (&left.values, left.matrix_shape()?) else {
            return unsupported(format!("BatchNormalization of {}", left.values.kind()));
        };
        if width != matrix.inner {
            return wrong(format!("{width} columns for {} weights", matrix.inner));
        }
        meter.work(
            meter
                .reserve(&[count, columns])?
                .saturating_mul(require_nonzero(width)?),
        )?;
        let sums = matrix.apply(rows, 1.0, Some(start.repeat(count)));
        Ok(Tensor::floats(vec![count, columns], sums))
    })
}

/// `Gemm`: `alpha * A * B + beta * C`.
fn gemm(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Compute> {
    if node.int("transA")?.unwrap_or(0) != 0 {
        return unsupported("Gemm with a transposed first matrix");
    }
    let transposed = node.int("transB")?.unwrap_or(0) != 0;
    let fixed = context
        .constant(1)
        .map(|right| matrix(right, transposed, true))
        .transpose()?
        .flatten();
    let alpha = node.float("alpha")?.unwrap_or(1.0);
    let beta = node.float("beta")?.unwrap_or(1.0);
    single_output(move |inputs, meter| {
        let left = inputs.get(0)?;
        let right = inputs.get(1)?;
        if let (Values::Double(_), Values::Double(_)) = (&left.values, &right.values) {
            return double_gemm(inputs, meter, transposed, (alpha, beta));
        }
        let dynamic = match fixed {
            Some(_) => None,
            None => matrix(right, transposed, false)?,
        };
        let (Some(matrix), Values::Float(rows)) = (fixed.as_ref().or(dynamic.as_ref()), &left.values) else {
            return unsupported(format!(
                "Gemm of {} with {}",
                left.values.kind(),
                right.values.kind()
            ));
        };
        let shape = match left.shape.split_last() {
            Some((inner, before)) if *inner == matrix.inner => [before, &[matrix.columns]].concat(),
            _ => return wrong(format!("the shapes {:?} and {:?}", left.shape, right.shape)),
        };
        meter.work(
            meter
                .reserve(&shape)?
                .saturating_mul(require_nonzero(matrix.inner)?),
        )?;
        let sums = match inputs.optional(2) {
            Some(bias) if beta != 0.0 => Some(initial_sums(bias, beta, &shape)?),
            _ => None,
        };
        Ok(Tensor::floats(shape, matrix.apply(rows, alpha, sums)))
    })
}

/// `Gemm` in `double`.
fn double_gemm(
    inputs: &Inputs<'_>,
    meter: &Meter,
    transposed: bool,
    factors: (f32, f32),
) -> OperatorResult<Tensor> {
    let left = inputs.get(0)?;
    let right = inputs.get(1)?;
    let (Values::Double(rows), Values::Double(weights)) = (&left.values, &right.values) else {
        return wrong("it multiplies double by another type");
    };
    let ([count, width], [first, second]) = (&left.shape[..], &right.shape[..]) else {
        return wrong(format!("the shapes {:?} and {:?}", left.shape, right.shape));
    };
    let (inner, columns) = if transposed { (*second, *first) } else { (*first, *second) };
    if inner != *width {
        return wrong(format!("the shapes {:?} and {:?}", left.shape, right.shape));
    }
    let shape = vec![*count, columns];
    meter.work(meter.reserve(&shape)?.saturating_mul(require_nonzero(inner)?))?;
    let alpha = f64::from(factors.0);
    let beta = f64::from(factors.1);
    let transposed_weights: Vec<f64>;
    let weights = if transposed {
        let row = |row: usize| (0..columns).map(move |column| weights[column * inner + row]);
        transposed_weights = (0..inner).flat_map(row).collect();
        &transposed_weights
    } else {
        weights
    };
    let mut sums = double_products(rows, weights, inner, columns);
    let bias = match inputs.optional(2) {
        Some(Tensor {
            shape: bias_shape,
            values: Values::Double(list),
        }) if broadcast(bias_shape, &shape)? == shape => Some((list, broadcast_offsets(bias_shape, &shape))),
        Some(other) => {
            return wrong(format!(
                "it adds {} {:?} to {shape:?}",
                other.values.kind(),
                other.shape
            ));
        }
        None => None,
    };
    for (index, sum) in sums.iter_mut().enumerate() {
        *sum *= alpha;
        if let Some((list, places)) = &bias {
            *sum += beta * list[places[index]];
        }
    }
    Ok(Tensor::new(shape, Values::Double(sums)))
}

/// The initial accumulator: `beta * C`, broadcast to `shape`.
fn initial_sums(bias: &Tensor, beta: f32, shape: &[usize]) -> OperatorResult<Vec<f32>> {
    if broadcast(&bias.shape, shape)? != shape {
        return wrong(format!("it adds {:?} to {shape:?}", bias.shape));
    }
    let Values::Float(list) = &bias.values else {
        return wrong(format!("it adds {} to float", bias.values.kind()));
    };
    let value = |index: usize| {
        if beta == 1.0 { list[index] } else { list[index] * beta }
    };
    Ok(broadcast_offsets(&bias.shape, shape)
        .into_iter()
        .map(value)
        .collect())
}
