//! Feature contributions to a row's margins, matching LightGBM's `pred_contrib` and XGBoost's `pred_contribs`.

use covey_ml::forest::Forest;
use covey_ml::forest::explain::Explainer;
use covey_ml::{Error, Frame};

use crate::error::{ImportError, Result};
use crate::model::{ImportedModel, Scorer};

/// Feature contributions for a batch of rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Explanation {
    /// Margins per row.
    pub margins: usize,
    /// For each row and margin: one contribution per input, then the base value. They sum to the margin.
    pub values: Vec<f64>,
}

impl ImportedModel {
    /// Computes each input's contribution to the margins of [`ImportedModel::into_margins`]. Columns are matched by position.
    ///
    /// # Errors
    /// [`ImportError::Unexplained`] if the file lacks the data for exact values, [`ImportError::Rows`] if the columns do not
    /// match the inputs.
    pub fn explain(&self, frame: &Frame) -> Result<Explanation> {
        let unexplained = |reason: &str| {
            Err(ImportError::Unexplained {
                format: self.format.name(),
                reason: reason.to_owned(),
            })
        };
        match &self.scorer {
            Scorer::Forest(kernel) | Scorer::CodedForest(_, kernel) => {
                let forest = kernel.forest();
                let columns = self.forest_columns(frame)?;
                let columns: Vec<&[f64]> = columns.iter().map(|column| &**column).collect();
                let owners = (0..forest.columns as u32).collect();
                self.explain_forest(forest, owners, &columns, frame.rows())
            }
            Scorer::Catboost(scorer) => scorer.explain(self, frame),
            Scorer::Pipeline(pipeline) => pipeline.explain(self, frame),
            Scorer::Linear(_) => unexplained("a linear booster's file does not have the means of the inputs"),
            Scorer::Graph(_) => {
                unexplained("the format does not record how many training rows reached each node")
            }
        }
    }

    /// Explains a forest. `owners` maps each column to its input.
    pub(crate) fn explain_forest(
        &self,
        forest: &Forest,
        owners: Vec<u32>,
        columns: &[&[f64]],
        rows: usize,
    ) -> Result<Explanation> {
        let explainer = Explainer::with_inputs(forest, self.inputs.len(), owners);
        let explainer = explainer.map_err(|error| ImportError::Unexplained {
            format: self.format.name(),
            reason: match error {
                Error::Unexplained { reason } => reason,
                other => other.to_string(),
            },
        })?;
        let mut values = vec![0.0; rows * explainer.width()];
        explainer.explain(columns, &mut values);
        Ok(Explanation {
            margins: forest.outputs(),
            values,
        })
    }
}
