//! Tensors: n-dimensional arrays of numbers, booleans or strings.

use std::cell::Cell;
use std::sync::Arc;

use super::operator::Inputs;
use crate::error::ImportError;

/// Maximum tensor rank.
pub(super) const RANK_MAX: usize = 8;

/// The elements of a tensor.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Values {
    /// `float`.
    Float(Vec<f32>),
    /// `double`.
    Double(Vec<f64>),
    /// `int64`, and `int32`, whose overflow is not emulated.
    Int(Vec<i64>),
    /// `bool`.
    Bool(Vec<bool>),
    /// `string`.
    Text(Vec<Arc<str>>),
}

/// Elements in row-major order.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Tensor {
    pub(super) shape: Vec<usize>,
    pub(super) values: Values,
}

/// An operator error.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum OperatorError {
    /// The graph is invalid for any input.
    Graph(String),
    /// The graph uses an unsupported feature.
    Unsupported(String),
    /// A row has a value that the model does not accept.
    Row(covey_ml::Error),
    /// Reading part of the file failed.
    Import(ImportError),
}

pub(super) type OperatorResult<T> = Result<T, OperatorError>;

/// The error for an invalid graph.
pub(super) fn wrong<T>(reason: impl Into<String>) -> OperatorResult<T> {
    Err(OperatorError::Graph(reason.into()))
}

/// Applies an expression to the elements, whatever their type.
macro_rules! each_type {
    ($values:expr, $list:ident => $then:expr) => {
        match $values {
            Values::Float($list) => Values::Float($then),
            Values::Double($list) => Values::Double($then),
            Values::Int($list) => Values::Int($then),
            Values::Bool($list) => Values::Bool($then),
            Values::Text($list) => Values::Text($then),
        }
    };
}
pub(super) use each_type;

impl Values {
    pub(super) fn len(&self) -> usize {
        match self {
            Values::Float(list) => list.len(),
            Values::Double(list) => list.len(),
            Values::Int(list) => list.len(),
            Values::Bool(list) => list.len(),
            Values::Text(list) => list.len(),
        }
    }

    /// The name of the type in messages.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Values::Float(_) => "float",
            Values::Double(_) => "double",
            Values::Int(_) => "int64",
            Values::Bool(_) => "bool",
            Values::Text(_) => "string",
        }
    }

    /// Gathers the elements at these offsets, which must be in bounds.
    pub(super) fn pick(&self, places: &[usize]) -> Values {
        fn pick<T: Clone>(list: &[T], places: &[usize]) -> Vec<T> {
            places.iter().map(|place| list[*place].clone()).collect()
        }
        each_type!(self, list => pick(list, places))
    }
}

impl Tensor {
    /// A tensor whose number of elements is that of its shape.
    pub(super) fn new(shape: Vec<usize>, values: Values) -> Tensor {
        debug_assert_eq!(shape.iter().product::<usize>(), values.len());
        Tensor { shape, values }
    }

    pub(super) fn floats(shape: Vec<usize>, values: Vec<f32>) -> Tensor {
        Tensor::new(shape, Values::Float(values))
    }

    pub(super) fn ints(shape: Vec<usize>, values: Vec<i64>) -> Tensor {
        Tensor::new(shape, Values::Int(values))
    }

    /// The row count and width. A rank-1 tensor is one row.
    pub(super) fn matrix_shape(&self) -> OperatorResult<(usize, usize)> {
        match self.shape[..] {
            [width] => Ok((1, width)),
            [rows, width] => Ok((rows, width)),
            _ => wrong(format!("it takes rows of values, not the shape {:?}", self.shape)),
        }
    }

    /// The elements as `float`, converted if they are other numbers.
    pub(super) fn to_floats(&self) -> OperatorResult<Vec<f32>> {
        match &self.values {
            Values::Float(list) => Ok(list.clone()),
            Values::Double(list) => Ok(list.iter().map(|value| *value as f32).collect()),
            Values::Int(list) => Ok(list.iter().map(|value| *value as f32).collect()),
            other => wrong(format!("it takes numbers, not {}", other.kind())),
        }
    }

    pub(super) fn as_ints(&self) -> OperatorResult<&[i64]> {
        match &self.values {
            Values::Int(list) => Ok(list),
            other => wrong(format!("it takes int64, not {}", other.kind())),
        }
    }

    /// Resolves an axis. Negative values count from the end.
    pub(super) fn axis(&self, axis: i64) -> OperatorResult<usize> {
        resolve_axis(axis, self.shape.len())
    }
}

/// Resolves an axis for a tensor of rank `rank`.
pub(super) fn resolve_axis(axis: i64, rank: usize) -> OperatorResult<usize> {
    let from_start = if axis < 0 { axis + rank as i64 } else { axis };
    let found = usize::try_from(from_start).ok().filter(|axis| *axis < rank);
    found.ok_or_else(|| OperatorError::Graph(format!("axis {axis} of {rank} dimensions")))
}

/// The element count of a shape. `None` if the rank is too high or the product of its nonzero dimensions overflows.
pub(super) fn shape_size(shape: &[usize]) -> Option<usize> {
    let product = |product: usize, size: &usize| product.checked_mul((*size).max(1));
    if shape.len() > RANK_MAX {
        return None;
    }
    let total = shape.iter().try_fold(1, product)?;
    Some(if shape.contains(&0) { 0 } else { total })
}

/// The products of the dimensions before an axis and after it.
pub(super) fn outer_and_inner(shape: &[usize], axis: usize) -> (usize, usize) {
    (shape[..axis].iter().product(), shape[axis + 1..].iter().product())
}

/// The remaining memory and work budget, which bounds the cost of a graph.
#[derive(Debug)]
pub(super) struct Meter {
    cells: Cell<usize>,
    /// The low-water mark of `cells`.
    min_remaining: Cell<usize>,
    work: Cell<usize>,
    /// Whether this is the shape inference run on synthetic rows, in which no row is rejected.
    pub(super) trial: bool,
}

impl Meter {
    /// A budget of `cells` live elements and `work` elementary operations.
    pub(super) fn new(cells: usize, work: usize, trial: bool) -> Meter {
        Meter {
            cells: Cell::new(cells),
            min_remaining: Cell::new(cells),
            work: Cell::new(work),
            trial,
        }
    }

    /// Reserves memory for a tensor of this shape and returns its element count.
    pub(super) fn reserve(&self, shape: &[usize]) -> OperatorResult<usize> {
        let size = shape_size(shape);
        let left = size.and_then(|size| self.cells.get().checked_sub(size));
        let (Some(size), Some(left)) = (size, left) else {
            return wrong(format!(
                "its output of shape {shape:?} would exceed the memory limit"
            ));
        };
        self.cells.set(left);
        self.min_remaining.set(self.min_remaining.get().min(left));
        self.work(size)?;
        Ok(size)
    }

    /// Charges elementary operations.
    pub(super) fn work(&self, steps: usize) -> OperatorResult<()> {
        match self.work.get().checked_sub(steps) {
            Some(left) => {
                self.work.set(left);
                Ok(())
            }
            None => wrong("it would take too long"),
        }
    }

    /// Charges one operation per input element.
    pub(super) fn charge_inputs(&self, inputs: &Inputs<'_>) -> OperatorResult<()> {
        let elements = inputs.0.iter().flatten().map(|input| input.values.len());
        self.work(elements.sum::<usize>() + 1)
    }

    pub(super) fn remaining(&self) -> usize {
        self.cells.get()
    }

    /// Releases all but `retained` of the cells reserved since `remaining` remained.
    pub(super) fn release(&self, remaining: usize, retained: usize) {
        self.cells.set(remaining.saturating_sub(retained));
    }

    /// Peak live elements, given the initial budget `cells`.
    pub(super) fn peak(&self, cells: usize) -> usize {
        cells - self.min_remaining.get()
    }
}

/// The number of elements of some tensors.
pub(super) fn size<'a>(tensors: impl IntoIterator<Item = &'a Tensor>) -> usize {
    tensors.into_iter().map(|tensor| tensor.values.len()).sum()
}

/// The broadcast shape of two operands.
pub(super) fn broadcast(left: &[usize], right: &[usize]) -> OperatorResult<Vec<usize>> {
    let rank = left.len().max(right.len());
    let size = |shape: &[usize], axis: usize| {
        let missing = rank - shape.len();
        if axis < missing { 1 } else { shape[axis - missing] }
    };
    let sizes = (0..rank).map(|axis| match (size(left, axis), size(right, axis)) {
        (left, right) if left == right => Ok(left),
        (1, right) => Ok(right),
        (left, 1) => Ok(left),
        _ => wrong(format!("the shapes {left:?} and {right:?} do not match")),
    });
    sizes.collect()
}

/// For each element of `shape`, the offset of the element of `from` that is broadcast to it.
pub(super) fn broadcast_offsets(from: &[usize], shape: &[usize]) -> Vec<usize> {
    let size: usize = shape.iter().product();
    if from == shape {
        return (0..size).collect();
    }
    let missing = shape.len() - from.len();
    let mut offsets = vec![0];
    let mut stride = 1;
    // Working from the last dimension, repeat the offsets so far for each index of the preceding one.
    for axis in (0..shape.len()).rev() {
        let source_size = if axis < missing { 1 } else { from[axis - missing] };
        let step = if source_size == 1 { 0 } else { stride };
        let inner = offsets.len();
        for index in 1..shape[axis] {
            offsets.extend_from_within(..inner);
            for offset in &mut offsets[index * inner..] {
                *offset += index * step;
            }
        }
        if shape[axis] == 0 {
            return Vec::new();
        }
        stride *= source_size;
    }
    offsets
}
