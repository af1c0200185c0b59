//! Neural network activation functions.

use super::elementwise::floating;
use super::function::{eigen_exp, ln_1p, logistic, tanh};
use super::message::Node;
use super::operator::{Compute, OperatorContext, unsupported};
use super::tensor::OperatorResult;

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let alpha = |default_value: f32| {
        Ok::<_, super::tensor::OperatorError>(node.float("alpha")?.unwrap_or(default_value))
    };
    let compute = match node.operator {
        "Relu" => floating(
            |x| if x < 0.0 { 0.0 } else { x },
            |x| if x < 0.0 { 0.0 } else { x },
        ),
        "Sigmoid" => floating(logistic, |x| 1.0 / (1.0 + (-x).exp())),
        "Tanh" => floating(tanh, f64::tanh),
        "LeakyRelu" => {
            let slope = alpha(0.01)?;
            float_only(move |x| if x >= 0.0 { x } else { slope * x })
        }
        "Elu" => {
            let alpha = alpha(1.0)?;
            float_only(move |x| if x >= 0.0 { x } else { alpha * (eigen_exp(x) - 1.0) })
        }
        "Selu" => {
            let alpha = alpha(1.673_263_2)?;
            let gamma = node.float("gamma")?.unwrap_or(1.050_701);
            float_only(
                move |x| {
                    if x > 0.0 { gamma * x } else { gamma * alpha * (eigen_exp(x) - 1.0) }
                },
            )
        }
        "Softplus" => float_only(
            |x| {
                if x > 0.0 { x + ln_1p(eigen_exp(-x)) } else { ln_1p(eigen_exp(x)) }
            },
        ),
        "Softsign" => float_only(|x| 1.0 / (1.0 + x.abs()) * x),
        "HardSigmoid" => {
            let slope = alpha(0.2)?;
            let offset = node.float("beta")?.unwrap_or(0.5);
            float_only(move |x| (x * slope + offset).clamp(0.0, 1.0))
        }
        "HardSwish" => float_only(|x| x * (x * (1.0 / 6.0) + 0.5).clamp(0.0, 1.0)),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// An activation that supports only `float`.
fn float_only(function: impl Fn(f32) -> f32 + Send + Sync + 'static) -> OperatorResult<Compute> {
    let compute = floating(function, |_| f64::NAN)?;
    Ok(Box::new(move |inputs, meter| {
        if inputs.only()?.values.kind() == "double" {
            return unsupported("this activation of double");
        }
        compute(inputs, meter)
    }))
}
