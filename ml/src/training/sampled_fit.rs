//! The fit of a Gaussian mixture: workers draw a sample, and one node fits it with a library.

use serde::{Deserialize, Serialize};

use super::TrainingSpec;
use super::fit::FitResult;
use super::reduce::{merge_in_order, unexpected};
use super::task::{Partial, Task};
use crate::algorithm::Algorithm;
use crate::error::Result;
use crate::local::LocalFitInput;
use crate::mixture::frequencies::ValueScores;
use crate::mixture::settings::MixtureSettings;
use crate::model::parameters::Parameters;
use crate::preprocess::encode::Design;
use crate::preprocess::sums::PreprocessSums;
use crate::preprocess::{FittedFeature, Preprocessor};

/// The state before the sample is drawn.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct SampledFit {
    settings: MixtureSettings,
    values: Vec<ValueScores>,
}

impl SampledFit {
    pub(super) fn new(settings: MixtureSettings, rows: u64) -> Result<SampledFit> {
        settings.check_rows(rows)?;
        let values = Vec::new();
        Ok(SampledFit { settings, values })
    }

    /// Scores strings and nulls by their frequencies in all training rows.
    pub(super) fn count_values(&mut self, preprocessor: &Preprocessor, sums: &PreprocessSums) {
        let features = preprocessor.features.iter().zip(&sums.features);
        let scores = features.map(|(feature, counts)| ValueScores::new(feature, counts, sums.rows));
        self.values = scores.collect();
    }

    /// The task that draws the sample. It encodes only the numbers.
    pub(super) fn task(&self, spec: TrainingSpec, mut preprocessor: Preprocessor) -> Task {
        preprocessor.features.retain_mut(|feature| match feature {
            FittedFeature::Numeric { missing, .. } => {
                *missing = false;
                true
            }
            FittedFeature::Categorical { .. } => false,
        });
        Task::Draw {
            spec,
            preprocessor,
            settings: self.settings,
        }
    }

    /// Joins the samples of all partitions.
    pub(super) fn input(&self, partials: Vec<Partial>) -> Result<LocalFitInput> {
        let extract = |partial| match partial {
            Partial::Sample(rows) => Ok(rows),
            other => Err(unexpected("sample", &other)),
        };
        Ok(LocalFitInput {
            algorithm: Algorithm::Mixture(self.settings),
            design: merge_in_order(partials, extract, |rows: &mut Design, next| rows.append(&next))?,
            labels: Vec::new(),
        })
    }

    /// Finishes with the samples of all partitions, or with the fit of their [`SampledFit::input`].
    pub(super) fn finish(&self, partials: Vec<Partial>) -> Result<FitResult> {
        let mut fit = match partials.as_slice() {
            [Partial::Local(fit)] => fit.clone(),
            _ => self.input(partials)?.run(&mut |_| {})?,
        };
        if let Parameters::Mixture(mixture) = &mut fit.parameters {
            mixture.values.clone_from(&self.values);
        }
        Ok(FitResult {
            parameters: fit.parameters,
            metrics: fit.metrics,
        })
    }
}
