//! Computes the neural network layers of ONNX models with `tract`.
//!
//! Only the binary depends on this crate, so enabling it recompiles no other library. `covey-formats` decides which operators,
//! attributes and sizes reach it.

mod message;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use covey_formats::neural::{
    self, Analysis, Constant, Kernel, LayerCompiler, LayerInput, LayerOutput, LayerResult, LayerSpec,
};
use tract_onnx::prelude::{
    self as tract, DatumType, InferenceFact, InferenceModel, InferenceModelExt, IntoRunnable, IntoTValue,
    TractResult, TypedRunnableModel,
};

/// Enables neural network layers in this process. Call it before reading a model. Later calls have no effect.
pub fn register() {
    neural::register(&Tract);
}

struct Tract;

impl LayerCompiler for Tract {
    fn analyze(
        &self,
        layer: &LayerSpec,
        constants: &[Constant<'_>],
        shapes: &[Vec<usize>],
    ) -> LayerResult<Analysis> {
        let (model, output_shapes) = call_tract(|| infer_shapes(layer, constants, shapes))?;
        Ok(Analysis {
            output_shapes,
            compile: Box::new(|| compile(model)),
        })
    }
}

/// The layer as a model, and the shapes of its outputs.
fn infer_shapes(
    layer: &LayerSpec,
    constants: &[Constant<'_>],
    inputs: &[Vec<usize>],
) -> TractResult<(InferenceModel, Vec<Vec<usize>>)> {
    let message = message::model(layer, constants);
    // Everything except initializers becomes an input, in operator order.
    let mut model = tract::onnx().parse(&message, None)?.model;
    for (input, shape) in inputs.iter().enumerate() {
        model.set_input_fact(
            input,
            InferenceFact::dt_shape(DatumType::F32, shape.iter().copied()),
        )?;
    }
    model.analyse(false)?;
    let mut shapes = Vec::new();
    for output in model.output_outlets()? {
        let shape = model.outlet_fact(*output)?.shape.as_concrete_finite()?;
        let shape = shape
            .ok_or_else(|| std::io::Error::other("its output shape cannot be inferred from its inputs"))?;
        shapes.push(shape.to_vec());
    }
    Ok((model, shapes))
}

fn compile(model: InferenceModel) -> LayerResult<Kernel> {
    let plan = call_tract(|| model.into_optimized()?.into_runnable())?;
    Ok(Box::new(move |data| call_tract(|| run(&plan, data))))
}

/// The shape and the numbers of each output.
fn run(plan: &Arc<TypedRunnableModel>, data: &[LayerInput<'_>]) -> TractResult<Vec<LayerOutput>> {
    let input = |(shape, numbers): &LayerInput<'_>| {
        tract::Tensor::from_shape(shape, numbers).map(IntoTValue::into_tvalue)
    };
    let outputs = plan.run(data.iter().map(input).collect::<TractResult<_>>()?)?;
    let output = |output: &tract::TValue| {
        let numbers = output.try_as_plain_ram()?.as_slice::<f32>()?.to_vec();
        Ok((output.shape().to_vec(), numbers))
    };
    outputs.iter().map(output).collect()
}

/// Calls `tract`, which panics on some inconsistent sizes.
fn call_tract<T>(call: impl FnOnce() -> TractResult<T>) -> LayerResult<T> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|error| error.root_cause().to_string()),
        Err(_) => Err("its attributes and the shapes of its inputs do not fit together".to_owned()),
    }
}
