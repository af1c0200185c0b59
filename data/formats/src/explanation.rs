//! What each input of a model adds to the margins of a row, as LightGBM's `pred_contrib` and XGBoost's `pred_contribs` say it.

use covey_ml::forest::Forest;
use covey_ml::forest::explain::Explainer;
use covey_ml::{Error, Frame};

use crate::error::{ImportError, Result};
use crate::model::{ImportedModel, Scorer};

/// The values for some rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Explanation {
    /// The number of margins of a row.
    pub margins: usize,
    /// Row by row and margin by margin: one value for each input, and the expected margin. Together they are the margin.
    pub values: Vec<f64>,
}

impl ImportedModel {
    /// What each input adds to the margins of every row, which are those of [`ImportedModel::into_margins`]. Columns are taken by
    /// their position.
    ///
    /// # Errors
    /// [`ImportError::Unexplained`] if the file does not have what exact values need, [`ImportError::Rows`] when the columns do not
    /// fit the inputs.
    pub fn explain(&self, frame: &Frame) -> Result<Explanation> {
        let refused = |reason: &str| {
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
            Scorer::Linear(_) => refused("a linear booster's file does not have the means of the inputs"),
            Scorer::Graph(_) => {
                refused("the format does not say how many training rows came to a tree's nodes")
            }
        }
    }

    /// Explains a forest whose columns belong to these inputs.
    pub(crate) fn explain_forest(
        &self,
        forest: &Forest,
        owners: Vec<u32>,
        columns: &[&[f64]],
        rows: usize,
    ) -> Result<Explanation> {
        let explainer = Explainer::of_inputs(forest, (self.inputs.len(), owners));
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
