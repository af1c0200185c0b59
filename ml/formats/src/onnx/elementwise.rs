//! Element-wise operators: arithmetic, comparisons, math functions and selection.

use super::function;
use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, single_output};
use super::tensor::{Meter, OperatorResult, Tensor, Values, broadcast, broadcast_offsets, wrong};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let compute = match node.operator {
        "Add" => arithmetic(|a, b| a + b, |a, b| a + b, |a, b| a.checked_add(b)),
        "Sub" => arithmetic(|a, b| a - b, |a, b| a - b, |a, b| a.checked_sub(b)),
        "Mul" => arithmetic(|a, b| a * b, |a, b| a * b, |a, b| a.checked_mul(b)),
        "Div" => arithmetic(|a, b| a / b, |a, b| a / b, |a, b| a.checked_div(b)),
        "Sum" => arithmetic(|a, b| a + b, |a, b| a + b, |a, b| a.checked_add(b)),
        "Max" => arithmetic(greater_f32, greater_f64, |a, b| Some(a.max(b))),
        "Min" => arithmetic(
            |a, b| -greater_f32(-a, -b),
            |a, b| -greater_f64(-a, -b),
            |a, b| Some(a.min(b)),
        ),
        "Pow" => single_output(power),
        "Equal" => compare(|a, b| a == b),
        "Less" => compare(|a, b| a < b),
        "LessOrEqual" => compare(|a, b| a <= b),
        "Greater" => compare(|a, b| a > b),
        "GreaterOrEqual" => compare(|a, b| a >= b),
        "And" => logic(|a, b| a & b),
        "Or" => logic(|a, b| a | b),
        "Xor" => logic(|a, b| a ^ b),
        "Not" => single_output(not),
        "IsNaN" => single_output(is_nan),
        "Where" => single_output(choose),
        "Neg" => unary(|x| -x, |x| -x, |x| x.checked_neg()),
        "Abs" => unary(f32::abs, f64::abs, |x| x.checked_abs()),
        "Sign" => unary(|x| sign(f64::from(x)) as f32, sign, |x| Some(x.signum())),
        "Sqrt" => floating(f32::sqrt, f64::sqrt),
        "Reciprocal" => floating(|x| 1.0 / x, |x| 1.0 / x),
        "Floor" => floating(f32::floor, f64::floor),
        "Ceil" => floating(f32::ceil, f64::ceil),
        "Exp" => floating(function::exp, f64::exp),
        "Log" => floating(function::ln, f64::ln),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// The greater of two numbers; NaN if one is NaN.
fn greater_f32(left: f32, right: f32) -> f32 {
    if left.is_nan() || left > right { left } else { right }
}

fn greater_f64(left: f64, right: f64) -> f64 {
    if left.is_nan() || left > right { left } else { right }
}

fn sign(x: f64) -> f64 {
    if x > 0.0 {
        1.0
    } else if x < 0.0 {
        -1.0
    } else {
        x * 0.0
    }
}

/// How an operand is broadcast to a shape.
enum BroadcastIndex {
    /// No broadcasting.
    Same,
    /// The elements repeat cyclically.
    Cycle(usize),
    Indices(Vec<usize>),
}

impl BroadcastIndex {
    fn new(from: &[usize], shape: &[usize]) -> BroadcastIndex {
        let start = from.iter().take_while(|size| **size == 1).count();
        if from == shape {
            BroadcastIndex::Same
        } else if shape.ends_with(&from[start..]) {
            BroadcastIndex::Cycle(from.iter().product::<usize>().max(1))
        } else {
            BroadcastIndex::Indices(broadcast_offsets(from, shape))
        }
    }

    fn at(&self, position: usize) -> usize {
        match self {
            BroadcastIndex::Same => position,
            BroadcastIndex::Cycle(length) => position % length,
            BroadcastIndex::Indices(indices) => indices[position],
        }
    }
}

/// Two operands broadcast to a common shape.
struct Pair {
    shape: Vec<usize>,
    size: usize,
    left: BroadcastIndex,
    right: BroadcastIndex,
}

impl Pair {
    fn new(left: &Tensor, right: &Tensor, meter: &Meter) -> OperatorResult<Pair> {
        let shape = broadcast(&left.shape, &right.shape)?;
        Ok(Pair {
            size: meter.reserve(&shape)?,
            left: BroadcastIndex::new(&left.shape, &shape),
            right: BroadcastIndex::new(&right.shape, &shape),
            shape,
        })
    }

    fn map<L, R, T>(&self, left: &[L], right: &[R], each: impl Fn(&L, &R) -> T) -> Vec<T> {
        let element = |position| each(&left[self.left.at(position)], &right[self.right.at(position)]);
        (0..self.size).map(element).collect()
    }
}

/// Combines the inputs from left to right.
fn arithmetic(
    single: fn(f32, f32) -> f32,
    double: fn(f64, f64) -> f64,
    integer: fn(i64, i64) -> Option<i64>,
) -> OperatorResult<Compute> {
    let combine = move |left: &Tensor, right: &Tensor, meter: &Meter| {
        let pair = Pair::new(left, right, meter)?;
        let values = match (&left.values, &right.values) {
            (Values::Float(left), Values::Float(right)) => {
                Values::Float(pair.map(left, right, |left, right| single(*left, *right)))
            }
            (Values::Double(left), Values::Double(right)) => {
                Values::Double(pair.map(left, right, |left, right| double(*left, *right)))
            }
            (Values::Int(left), Values::Int(right)) => {
                let all = pair.map(left, right, |left, right| integer(*left, *right));
                match all.into_iter().collect() {
                    Some(all) => Values::Int(all),
                    None => return wrong("integer overflow or division by zero"),
                }
            }
            (left, right) => return wrong(format!("cannot combine {} with {}", left.kind(), right.kind())),
        };
        Ok(Tensor::new(pair.shape, values))
    };
    single_output(move |inputs, meter| {
        let inputs = inputs.all()?;
        let Some((first, rest)) = inputs.split_first() else {
            return wrong("it has no input");
        };
        rest.iter()
            .try_fold((*first).clone(), |sum, next| combine(&sum, next, meter))
    })
}

/// ONNX Runtime squares and cubes by multiplication and leaves the rest to the C library.
fn power(inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Tensor> {
    let base = inputs.get(0)?;
    let exponent = inputs.get(1)?;
    let pair = Pair::new(base, exponent, meter)?;
    let is_scalar = exponent.values.len() == 1;
    let exponents: Vec<f64> = match &exponent.values {
        Values::Double(exponents) => exponents.clone(),
        _ => exponent.to_floats()?.into_iter().map(f64::from).collect(),
    };
    let values = match &base.values {
        Values::Float(base) => Values::Float(pair.map(base, &exponents, |base, exponent| match exponent {
            2.0 if is_scalar => base * base,
            3.0 if is_scalar => base * base * base,
            _ => base.powf(*exponent as f32),
        })),
        Values::Double(base) => Values::Double(pair.map(base, &exponents, |base, exponent| match exponent {
            2.0 if is_scalar => base * base,
            3.0 if is_scalar => base * base * base,
            _ => base.powf(*exponent),
        })),
        other => return wrong(format!("it does not accept {}", other.kind())),
    };
    Ok(Tensor::new(pair.shape, values))
}

/// Compares numbers, booleans or strings.
fn compare(predicate: fn(Comparable<'_>, Comparable<'_>) -> bool) -> OperatorResult<Compute> {
    single_output(move |inputs, meter| {
        let left = inputs.get(0)?;
        let right = inputs.get(1)?;
        let pair = Pair::new(left, right, meter)?;
        let values = match (&left.values, &right.values) {
            (Values::Float(left), Values::Float(right)) => pair.map(left, right, |left, right| {
                predicate(
                    Comparable::Number(f64::from(*left)),
                    Comparable::Number(f64::from(*right)),
                )
            }),
            (Values::Double(left), Values::Double(right)) => pair.map(left, right, |left, right| {
                predicate(Comparable::Number(*left), Comparable::Number(*right))
            }),
            (Values::Int(left), Values::Int(right)) => pair.map(left, right, |left, right| {
                predicate(Comparable::Integer(*left), Comparable::Integer(*right))
            }),
            (Values::Bool(left), Values::Bool(right)) => pair.map(left, right, |left, right| {
                predicate(
                    Comparable::Integer((*left).into()),
                    Comparable::Integer((*right).into()),
                )
            }),
            (Values::Text(left), Values::Text(right)) => pair.map(left, right, |left, right| {
                predicate(Comparable::Text(left), Comparable::Text(right))
            }),
            (left, right) => return wrong(format!("cannot compare {} with {}", left.kind(), right.kind())),
        };
        Ok(Tensor::new(pair.shape, Values::Bool(values)))
    })
}

/// A comparison operand. Only equal variants are compared.
#[derive(PartialEq, PartialOrd)]
enum Comparable<'a> {
    Number(f64),
    Integer(i64),
    Text(&'a str),
}

fn as_bools(tensor: &Tensor) -> OperatorResult<&[bool]> {
    match &tensor.values {
        Values::Bool(list) => Ok(list),
        other => wrong(format!("it takes bool, not {}", other.kind())),
    }
}

fn logic(combine: fn(bool, bool) -> bool) -> OperatorResult<Compute> {
    single_output(move |inputs, meter| {
        let left = inputs.get(0)?;
        let right = inputs.get(1)?;
        let pair = Pair::new(left, right, meter)?;
        let values = pair.map(as_bools(left)?, as_bools(right)?, |left, right| {
            combine(*left, *right)
        });
        Ok(Tensor::new(pair.shape, Values::Bool(values)))
    })
}

fn not(inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Tensor> {
    let input = inputs.only()?;
    meter.reserve(&input.shape)?;
    let values = as_bools(input)?.iter().map(|flag| !flag).collect();
    Ok(Tensor::new(input.shape.clone(), Values::Bool(values)))
}

fn is_nan(inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Tensor> {
    let input = inputs.only()?;
    meter.reserve(&input.shape)?;
    let values = match &input.values {
        Values::Float(list) => list.iter().map(|value| value.is_nan()).collect(),
        Values::Double(list) => list.iter().map(|value| value.is_nan()).collect(),
        other => return wrong(format!("it does not accept {}", other.kind())),
    };
    Ok(Tensor::new(input.shape.clone(), Values::Bool(values)))
}

/// `Where`: elements of the second input where the first is true, else of the third.
fn choose(inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Tensor> {
    let condition = inputs.get(0)?;
    let yes = inputs.get(1)?;
    let no = inputs.get(2)?;
    let shape = broadcast(&broadcast(&condition.shape, &yes.shape)?, &no.shape)?;
    let size = meter.reserve(&shape)?;
    let truths = as_bools(condition)?;
    let spread = |tensor: &Tensor| BroadcastIndex::new(&tensor.shape, &shape);
    let at = spread(condition);
    let yes_at = spread(yes);
    let no_at = spread(no);
    macro_rules! pick {
        ($yes:ident, $no:ident) => {{
            let element = |position| match truths[at.at(position)] {
                true => $yes[yes_at.at(position)].clone(),
                false => $no[no_at.at(position)].clone(),
            };
            (0..size).map(element).collect()
        }};
    }
    let values = match (&yes.values, &no.values) {
        (Values::Float(yes), Values::Float(no)) => Values::Float(pick!(yes, no)),
        (Values::Double(yes), Values::Double(no)) => Values::Double(pick!(yes, no)),
        (Values::Int(yes), Values::Int(no)) => Values::Int(pick!(yes, no)),
        (Values::Bool(yes), Values::Bool(no)) => Values::Bool(pick!(yes, no)),
        (Values::Text(yes), Values::Text(no)) => Values::Text(pick!(yes, no)),
        (yes, no) => return wrong(format!("it chooses between {} and {}", yes.kind(), no.kind())),
    };
    Ok(Tensor::new(shape, values))
}

/// An element-wise unary operator.
fn unary(
    single: impl Fn(f32) -> f32 + Send + Sync + 'static,
    double: impl Fn(f64) -> f64 + Send + Sync + 'static,
    integer: fn(i64) -> Option<i64>,
) -> OperatorResult<Compute> {
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        meter.reserve(&input.shape)?;
        let values = match &input.values {
            Values::Float(list) => Values::Float(list.iter().map(|value| single(*value)).collect()),
            Values::Double(list) => Values::Double(list.iter().map(|value| double(*value)).collect()),
            Values::Int(list) => match list.iter().map(|value| integer(*value)).collect() {
                Some(list) => Values::Int(list),
                None => return wrong("its integer input is unsupported or overflows"),
            },
            other => return wrong(format!("it takes numbers, not {}", other.kind())),
        };
        Ok(Tensor::new(input.shape.clone(), values))
    })
}

/// An element-wise unary operator for floating-point types.
pub(super) fn floating(
    single: impl Fn(f32) -> f32 + Send + Sync + 'static,
    double: impl Fn(f64) -> f64 + Send + Sync + 'static,
) -> OperatorResult<Compute> {
    unary(single, double, |_| None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sign_and_power_keep_double_precision() {
        assert_eq!([sign(1e-60), sign(-1e-60)], [1.0, -1.0]);
        let [base, exponent] = [1024.0, 0.1].map(|value| Tensor::new(vec![1], Values::Double(vec![value])));
        let inputs = Inputs(vec![Some(&base), Some(&exponent)]);
        let result = power(&inputs, &Meter::new(100, 100, false)).unwrap();
        assert!(matches!(&result.values, Values::Double(values) if (values[0] - 2.0).abs() < 1e-14));
    }
}
