//! Natively trained forests, compiled for inference.

use super::parameters::Parameters;
use crate::boosting::forest::GrownForest;
use crate::error::Result;
use crate::feature::FeatureSpec;
use crate::forest::explain::Explainer;
use crate::forest::kernel::Kernel;
use crate::frame::Frame;

/// A compiled forest and the bins that encode its string inputs.
#[derive(Debug, Clone)]
pub(super) struct CompiledForest {
    kernel: Kernel,
    forest: GrownForest,
}

impl CompiledForest {
    /// Returns `None` for other model types. The parameters must have been validated.
    pub(super) fn compile(parameters: &Parameters) -> Option<CompiledForest> {
        match parameters {
            Parameters::Grown(forest) => Some(CompiledForest {
                kernel: Kernel::new(forest.forest()),
                // The kernel has the trees.
                forest: GrownForest {
                    trees: Vec::new(),
                    ..forest.clone()
                },
            }),
            Parameters::Linear(_)
            | Parameters::Logistic(_)
            | Parameters::Tree(_)
            | Parameters::Forest(_)
            | Parameters::NaiveBayes { .. }
            | Parameters::KMeans { .. }
            | Parameters::Softmax(_)
            | Parameters::Mixture(_)
            | Parameters::Bayes(_) => None,
        }
    }

    /// Returns one prediction per row and output.
    pub(super) fn predict(&self, features: &[FeatureSpec], frame: &Frame) -> Result<Vec<f64>> {
        let inputs = self.forest.inputs(features, frame)?;
        let inputs: Vec<&[f64]> = inputs.iter().map(AsRef::as_ref).collect();
        let mut predictions = vec![0.0; frame.rows() * self.kernel.outputs()];
        self.kernel.predict(&inputs, &mut predictions);
        Ok(predictions)
    }

    /// Returns each row's feature contributions, followed by the expected margin.
    pub(super) fn explain(&self, features: &[FeatureSpec], frame: &Frame) -> Result<Vec<f64>> {
        let inputs = self.forest.inputs(features, frame)?;
        let inputs: Vec<&[f64]> = inputs.iter().map(AsRef::as_ref).collect();
        let explainer = Explainer::new(self.kernel.forest())?;
        let mut values = vec![0.0; explainer.width() * frame.rows()];
        explainer.explain(&inputs, &mut values);
        Ok(values)
    }
}
