//! Keeps a pipeline from writing PII to a column that is not marked `pii`, where any reader of the view would see it.

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_serving::PinnedDeployment;
use covey_state::DataType;
use covey_state::catalog::{Column, FeatureView};
use covey_state::lineage::{Owner, PiiColumn, Provenance};
use covey_state::pipeline::PredictInput;
use covey_state::registry::SignatureField;
use covey_state::value::embedding;

/// Rejects an unmarked column of `into` that would receive a PII column of the input, an output that derives from PII, or the vector
/// of a PII input. Predictions and join keys are not PII.
pub(super) fn check(
    catalog: &ControlState,
    (input, into): (&PredictInput, &FeatureView),
    models: &PinnedDeployment,
    provenance: &Provenance,
) -> Result<(), Failure> {
    let input = match input {
        PredictInput::Entities(view) => catalog.views.get(view).map(|view| &view.definition),
        PredictInput::Grid(_) => None,
    };
    // Request features come from the input here, and not from the spine of the training set.
    let provenance = Provenance {
        spines: input.iter().map(|view| view.name.clone()).collect(),
        ..provenance.clone()
    };
    let copied = |name: &str| -> Option<PiiColumn> {
        let view = input.filter(|view| view.column_position(name).is_some())?;
        catalog
            .lineage()
            .pii_sources(Owner::View(&view.name), name)
            .pop_first()
    };
    let read = |name: &str| {
        let mut sources = catalog.lineage().pii_sources(Owner::Stored(&provenance), name);
        sources.pop_first().or_else(|| copied(name))
    };
    for column in into.columns.iter().filter(|column| !column.pii) {
        let outputs = models.output_columns().iter().filter(|it| it.name == column.name);
        let mut inputs: Vec<&str> = outputs.flat_map(|it| &it.sources).map(String::as_str).collect();
        if embedding::dimension(models.outputs()).is_some() && takes_vector(into, column) {
            inputs.extend(
                models
                    .version()
                    .spec
                    .signature
                    .iter()
                    .map(SignatureField::feature),
            );
        }
        if let Some(source) = copied(&column.name).or_else(|| inputs.into_iter().find_map(read)) {
            let reason = format!(
                "column `{}` of view `{}` would receive personal data from `{source}`; add `pii: true` to it",
                column.name, into.name
            );
            return Err(Failure::invalid("predict.into", reason));
        }
    }
    Ok(())
}

/// Whether a vector output is written to this column.
fn takes_vector(view: &FeatureView, column: &Column) -> bool {
    let is_vector = |column: &Column| matches!(column.data_type, DataType::Vector(_));
    let vectors = view.columns.iter().filter(|column| is_vector(column)).count();
    is_vector(column) && (vectors == 1 || column.name == embedding::NAME)
}
