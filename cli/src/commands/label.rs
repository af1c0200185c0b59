//! `covey label`: submits ground-truth labels for predictions.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_cli_core::progress;
use covey_client::Client;
use covey_files::{Batch, ColumnSelection, ColumnTypes, RowLocation, TableFile, UndeclaredColumns};
use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use covey_state::{DataType, Value};

use super::model::version_of;
use super::predict::id_text;
use crate::access::Access;

/// Labels per request.
const LABELS_PER_REQUEST: usize = 1_000;
/// The maximum number of rejected rows printed with a reason. The rest are only counted.
const REASONS_MAX: u64 = 20;

/// Subcommands of `covey label`.
#[derive(Debug, clap::Subcommand)]
pub enum Label {
    /// Submit labels from a file
    #[command(after_help = "Examples:\n  \
        covey label push flight-delay --file outcomes.csv\n  \
        covey label push flight-delay --file outcomes.parquet --id-column flight_id --label-column late\n\n\
        A label that arrives before its prediction is retained for at least one day. If a prediction\n\
        receives multiple labels, the first is used.")]
    Push {
        /// Deployment that made the predictions
        deployment: String,
        /// Label file: .parquet, .csv, .tsv, .json or .jsonl, optionally gzipped
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        /// Column containing the prediction IDs
        #[arg(long, default_value = "id", value_name = "COLUMN")]
        id_column: String,
        /// Column containing the labels: numbers, booleans or the model's class names
        #[arg(long, default_value = "label", value_name = "COLUMN")]
        label_column: String,
    },
}

/// The outcome of the labels so far.
#[derive(Debug, Default)]
struct Tally {
    joined: u64,
    unmatched: u64,
    /// Labels that arrived before their predictions.
    waiting: u64,
    /// Labels that the cluster already had.
    duplicates: u64,
    /// Rows without a label: the outcome is not known yet.
    unlabeled: u64,
    rejected: u64,
}

impl Label {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let Self::Push {
            deployment,
            file,
            id_column,
            label_column,
        } = self;
        let client = access.connect().await?;
        let classes = classes(&client, &deployment).await?;
        let label_type = if classes.is_empty() {
            DataType::Float64
        } else {
            DataType::String
        };
        // IDs are strings, even if they look like numbers.
        let types = ColumnTypes::from([
            (id_column.clone(), DataType::String),
            (label_column.clone(), label_type),
        ]);
        let columns = ColumnSelection {
            types,
            renames: Vec::new(),
            undeclared: UndeclaredColumns::Ignore,
        };
        let mut file = TableFile::open(&file, columns, LABELS_PER_REQUEST)?;
        let bar = file.rows().map_or_else(
            || progress::counter("labels"),
            |rows| progress::bar(rows, "labels"),
        );
        let mut tally = Tally::default();
        while let Some(mut batch) = file.next_batch()? {
            bar.inc(batch.rows() as u64);
            let labels = tally.labels(&mut batch, (&id_column, &label_column), &classes)?;
            if labels.is_empty() {
                continue;
            }
            let request_id = uuid::Uuid::new_v4().as_bytes().to_vec().into();
            let request = v1::RecordLabelsRequest {
                deployment: deployment.clone(),
                labels,
                request_id,
            };
            let reply = client.monitoring().record_labels(request).await?.into_inner();
            tally.joined += reply.joined;
            tally.unmatched += reply.unmatched;
            tally.waiting += reply.waiting;
            tally.duplicates += reply.repeated;
        }
        bar.finish_and_clear();
        file.notes().iter().for_each(|text| print_notice(text));
        tally.print(access.output)
    }
}

impl Tally {
    /// Extracts the labels of a batch. Rows without a label are only counted; invalid rows are printed with their reason.
    fn labels(
        &mut self,
        batch: &mut Batch,
        (id_column, label_column): (&str, &str),
        classes: &[String],
    ) -> Result<Vec<v1::Label>, CliError> {
        for (name, option) in [(id_column, "id-column"), (label_column, "label-column")] {
            if batch.column(name).is_none() {
                let hint = format!("name it with --{option}");
                return Err(CliError::rejected(
                    format!("the file has no column `{name}`"),
                    hint,
                ));
            }
        }
        batch.reparse(id_column, DataType::String);
        if classes.is_empty() {
            batch.reparse(label_column, DataType::Bool);
        }
        let reasons = batch
            .bad_rows
            .iter()
            .map(|row| (row.location, row.reason.clone()));
        let mut rejected: Vec<(RowLocation, String)> = reasons.collect();
        let mut labels = Vec::with_capacity(batch.rows());
        let values = |name: &str| batch.column(name).unwrap_or_default();
        for (row, (id, label)) in values(id_column).iter().zip(values(label_column)).enumerate() {
            let position = batch.locations[row];
            let label = match label_value(label, classes) {
                Ok(label) => label,
                Err(reason) => {
                    rejected.push((position, reason));
                    continue;
                }
            };
            match (batch.row_error(row), id, label) {
                (Some(reason), ..) => rejected.push((position, reason)),
                (None, _, None) => self.unlabeled += 1,
                (None, Value::Null, Some(_)) => {
                    rejected.push((position, format!("column `{id_column}` is empty")))
                }
                (None, id, Some(label)) => labels.push(v1::Label {
                    id: id_text(id),
                    label,
                }),
            }
        }
        for (position, reason) in &rejected {
            if self.rejected < REASONS_MAX {
                print_notice(&format!("refused: {position}{reason}"));
            }
            self.rejected += 1;
        }
        Ok(labels)
    }

    /// Prints the result. Fails if labels were rejected and none was accepted.
    fn print(&self, output: Output) -> Result<(), CliError> {
        if self.unlabeled > 0 {
            print_notice(&format!(
                "rows skipped because they have no label yet: {}",
                self.unlabeled
            ));
        }
        Card::default()
            .with("joined", self.joined)
            .with("without prediction", self.unmatched)
            .with("waiting", self.waiting)
            .with("came before", self.duplicates)
            .with("refused", self.rejected)
            .print(output);
        if self.rejected > 0 && self.joined + self.unmatched + self.waiting + self.duplicates == 0 {
            return Err(CliError::rejected(
                "no label was accepted",
                "fix the errors listed above",
            ));
        }
        Ok(())
    }
}

/// The class names of a deployment's model, or an empty list if its labels are numeric.
async fn classes(client: &Client, deployment: &str) -> Result<Vec<String>, CliError> {
    let request = v1::ListDeploymentsRequest {
        name: deployment.to_owned(),
    };
    let reply = client.serving().list_deployments(request).await?.into_inner();
    let mut replicas = reply.deployments.into_iter().flat_map(|found| found.replicas);
    let Some(replica) = replicas.find(|replica| replica.version > 0) else {
        return Ok(Vec::new());
    };
    let version = version_of(client, &replica.model, Which::Number(replica.version)).await?;
    let classes = version.spec.unwrap_or_default().classes;
    // Boolean and numeric class names are treated as numbers.
    let are_numbers = classes == ["false", "true"] || classes.iter().all(|name| name.parse::<f64>().is_ok());
    Ok(if are_numbers { Vec::new() } else { classes })
}

/// A label's numeric value, or `None` if it is missing.
fn label_value(label: &Value, classes: &[String]) -> Result<Option<f64>, String> {
    let Value::String(name) = label else {
        return Ok(label.as_number());
    };
    match classes.iter().position(|class| class == name) {
        #[allow(
            clippy::cast_precision_loss,
            reason = "a model has at most a thousand classes"
        )]
        Some(position) => Ok(Some(position as f64)),
        None => Err(format!(
            "`{name}` is not one of the classes {}",
            classes.join(", ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_a_number_or_the_name_of_a_class() {
        let classes = ["chargeback", "fraud"].map(str::to_owned);
        let text = |text: &str| Value::String(text.to_owned());
        assert_eq!(label_value(&text("fraud"), &classes), Ok(Some(1.0)));
        assert_eq!(label_value(&Value::Null, &classes), Ok(None));
        assert_eq!(label_value(&Value::Bool(true), &[]), Ok(Some(1.0)));
        assert_eq!(
            label_value(&text("none"), &classes),
            Err("`none` is not one of the classes chargeback, fraud".to_owned())
        );
    }
}
