//! The interface to the library that computes neural network layers.
//!
//! `covey-neural` implements it with `tract`, which is slow to compile, and the binary registers it at startup. This crate
//! validates each layer's attributes and limits its cost.

use std::sync::OnceLock;

/// Compiles single ONNX operators.
pub trait LayerCompiler: Sync {
    /// Infers a layer's output shapes without computing it. `shapes` has one entry per input that is not in `constants`.
    ///
    /// # Errors
    /// If the attributes and shapes are inconsistent.
    fn analyze(
        &self,
        layer: &LayerSpec,
        constants: &[Constant<'_>],
        shapes: &[Vec<usize>],
    ) -> LayerResult<Analysis>;
}

/// A value, or the reason why the layer is invalid.
pub type LayerResult<T> = Result<T, String>;

/// The shape and row-major elements of an input that changes from row to row.
pub type LayerInput<'a> = (&'a [usize], &'a [f32]);

/// The shape and row-major elements of an output.
pub type LayerOutput = (Vec<usize>, Vec<f32>);

/// A compiled layer.
pub type Kernel = Box<dyn Fn(&[LayerInput<'_>]) -> LayerResult<Vec<LayerOutput>> + Send + Sync>;

/// An ONNX operator with validated attributes.
#[derive(Debug)]
pub struct LayerSpec {
    /// The operator type, such as `Conv`.
    pub operator: String,
    /// The opset version.
    pub version: i64,
    /// The input names. An omitted input has an empty name.
    pub inputs: Vec<String>,
    /// The output names. An omitted output has an empty name.
    pub outputs: Vec<String>,
    /// The attribute names and values.
    pub attributes: Vec<(&'static str, Attribute)>,
}

/// An attribute value.
#[derive(Debug)]
pub enum Attribute {
    /// An integer.
    Int(i64),
    /// A list of integers.
    Ints(Vec<i64>),
    /// A floating-point number.
    Float(f32),
    /// A string.
    Text(String),
    /// The default activation functions of a recurrent layer.
    DefaultActivations,
}

/// An input that is the same for all rows.
#[derive(Debug)]
pub struct Constant<'a> {
    /// Its name in [`LayerSpec::inputs`].
    pub name: &'a str,
    /// The size of each dimension.
    pub shape: &'a [usize],
    /// The elements in row-major order.
    pub values: ConstantValues<'a>,
}

/// The elements of a [`Constant`].
#[derive(Debug)]
pub enum ConstantValues<'a> {
    /// Weights.
    Float(&'a [f32]),
    /// Settings, such as paddings or repeat counts.
    Int(&'a [i64]),
}

/// A layer whose shapes are known.
pub struct Analysis {
    /// The shape of each output that is not omitted.
    pub output_shapes: Vec<Vec<usize>>,
    /// Compiles the layer. It is called only if the layer's cost is within the budget.
    pub compile: Box<dyn FnOnce() -> LayerResult<Kernel>>,
}

static COMPILER: OnceLock<&dyn LayerCompiler> = OnceLock::new();

/// Sets the layer compiler of this process. Later calls have no effect.
pub fn register(compiler: &'static dyn LayerCompiler) {
    COMPILER.get_or_init(|| compiler);
}

pub(crate) fn compiler() -> Option<&'static dyn LayerCompiler> {
    COMPILER.get().copied()
}
