//! Neural network activation functions.

use super::elementwise::floating;
use super::function::{eigen_exp, ln_1p, logistic, tanh};
use super::message::Node;
use super::operator::{Compute, Place, unsupported};
use super::tensor::Done;

pub(super) fn read(node: &Node<'_>, _: &Place<'_>) -> Done<Option<Compute>> {
    let alpha = |usual: f32| Ok::<_, super::tensor::Fault>(node.float("alpha")?.unwrap_or(usual));
    let compute = match node.operator {
        "Relu" => floating(
            |x| if x < 0.0 { 0.0 } else { x },
            |x| if x < 0.0 { 0.0 } else { x },
        ),
        "Sigmoid" => floating(logistic, |x| 1.0 / (1.0 + (-x).exp())),
        "Tanh" => floating(tanh, f64::tanh),
        "LeakyRelu" => {
            let slope = alpha(0.01)?;
            single(move |x| if x >= 0.0 { x } else { slope * x })
        }
        "Elu" => {
            let alpha = alpha(1.0)?;
            single(move |x| if x >= 0.0 { x } else { alpha * (eigen_exp(x) - 1.0) })
        }
        "Selu" => {
            let alpha = alpha(1.673_263_2)?;
            let gamma = node.float("gamma")?.unwrap_or(1.050_701);
            single(move |x| {
                if x > 0.0 {
                    gamma * x
                } else {
                    gamma * alpha * (eigen_exp(x) - 1.0)
                }
            })
        }
        "Softplus" => single(|x| {
            if x > 0.0 {
                x + ln_1p(eigen_exp(-x))
            } else {
                ln_1p(eigen_exp(x))
            }
        }),
        "Softsign" => single(|x| 1.0 / (1.0 + x.abs()) * x),
        "HardSigmoid" => {
            let (slope, offset) = (alpha(0.2)?, node.float("beta")?.unwrap_or(0.5));
            single(move |x| (x * slope + offset).clamp(0.0, 1.0))
        }
        "HardSwish" => single(|x| x * (x * (1.0 / 6.0) + 0.5).clamp(0.0, 1.0)),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// An activation that supports only `float`.
fn single(function: impl Fn(f32) -> f32 + Send + Sync + 'static) -> Done<Compute> {
    let compute = floating(function, |_| f64::NAN)?;
    Ok(Box::new(move |inputs, meter| {
        if inputs.only()?.values.kind() == "double" {
            return unsupported("this activation of double");
        }
        compute(inputs, meter)
    }))
}
