//! `covey label`: submits ground-truth labels for predictions.

use std::collections::BTreeSet;
use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_cli_core::progress;
use covey_client::Client;
use covey_files::{Batch, ColumnSelection, ColumnTypes, ReadOptions, RowLocation};
use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use covey_state::serving::labels::class_values;
use covey_state::{DataType, Value};

use super::input::FormatFlags;
use super::model::version_of;
use super::predict::id_text;
use crate::access::Access;

const LABELS_PER_REQUEST: usize = 1_000;
/// The maximum number of rejected rows printed with a reason. The rest are only counted.
const REASONS_MAX: u64 = 20;

/// Subcommands of `covey label`.
#[derive(Debug, clap::Subcommand)]
pub enum Label {
    /// Submit labels from a file
    #[command(after_help = "Examples:\n  \
        covey label push flight-delay --file outcomes.csv\n  \
        covey label push flight-delay --file outcomes.parquet --id-column flight_id --label-column late\n  \
        covey label push fraud --file chargebacks.csv --correct\n\n\
        A label that arrives before its prediction is retained for at least one day. If a prediction\n\
        receives multiple labels, the first is used, unless a later one is sent with --correct.")]
    Push {
        /// Deployment that made the predictions
        deployment: String,
        /// Label file (Parquet, CSV, JSON or .xlsx), or `-` for standard input
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        format: FormatFlags,
        /// Column containing the prediction IDs
        #[arg(long, default_value = "id", value_name = "COLUMN")]
        id_column: String,
        /// Column containing the labels: numbers, booleans or the model's class names
        #[arg(long, default_value = "label", value_name = "COLUMN")]
        label_column: String,
        /// Replace earlier labels. If the file has an ID more than once, its last row counts
        #[arg(long)]
        correct: bool,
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
    /// Labels of predictions that `log_sample` leaves out.
    unsampled: u64,
    /// Labels that replaced an earlier one.
    corrected: u64,
    /// Rows without a label: the outcome is not known yet.
    unlabeled: u64,
    rejected: u64,
}

/// The valid labels of a deployment's model. If all fields are empty, any number is valid.
#[derive(Debug, Default)]
struct Classes {
    /// The class names of the served version, in index order, unless they are numbers or booleans.
    names: Vec<String>,
    /// The class names that only other versions have.
    other_names: Vec<String>,
    /// The classes of all versions of a multiclass model whose classes are numbers.
    numbers: Vec<f64>,
}

impl Label {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let Self::Push {
            deployment,
            file,
            format,
            id_column,
            label_column,
            correct,
        } = self;
        let client = access.connect().await?;
        let classes = classes(&client, &deployment).await?;
        let label_type = if classes.names.is_empty() { DataType::Float64 } else { DataType::String };
        // IDs are strings, even if they look like numbers.
        let types = ColumnTypes::from([
            (id_column.clone(), DataType::String),
            (label_column.clone(), label_type),
        ]);
        let columns = ColumnSelection::declared(types, Vec::new());
        let mut file = format.read(&file, columns, ReadOptions::new(LABELS_PER_REQUEST))?;
        let bar = file.rows().map_or_else(
            || progress::counter("labels"),
            |rows| progress::bar(rows, "labels"),
        );
        let mut tally = Tally::default();
        while let Some(mut batch) = file.next_batch()? {
            bar.inc(batch.rows() as u64);
            let labels = tally.labels(&mut batch, &id_column, &label_column, &classes)?;
            if labels.is_empty() {
                continue;
            }
            let request_id = uuid::Uuid::new_v4().as_bytes().to_vec().into();
            let request = v1::RecordLabelsRequest {
                deployment: deployment.clone(),
                labels,
                request_id,
                correct,
            };
            let reply = client.monitoring().record_labels(request).await?.into_inner();
            if correct && reply.corrected.is_none() {
                return Err(CliError::rejected(
                    "the node does not support corrections",
                    "upgrade the cluster",
                ));
            }
            tally.add(&reply);
        }
        bar.finish_and_clear();
        file.notes().iter().for_each(|text| print_notice(text));
        if tally.unsampled > 0 {
            print_notice(&format!(
                "{} labels were discarded, because `log_sample` leaves their predictions out of the log",
                tally.unsampled
            ));
        }
        if tally.duplicates > 0 && !correct {
            print_notice(&format!(
                "{} predictions keep their earlier label, even if it differs; use --correct to replace labels",
                tally.duplicates
            ));
        }
        tally.print(access.output)
    }
}

impl Tally {
    fn add(&mut self, reply: &v1::RecordLabelsReply) {
        self.joined += reply.joined;
        self.unmatched += reply.unmatched;
        self.waiting += reply.waiting;
        self.duplicates += reply.repeated;
        self.unsampled += reply.unsampled;
        self.corrected += reply.corrected.unwrap_or_default();
    }

    /// Extracts the labels of a batch. Rows without a label are only counted; invalid rows are printed with their reason.
    fn labels(
        &mut self,
        batch: &mut Batch,
        id_column: &str,
        label_column: &str,
        classes: &Classes,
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
        if classes.names.is_empty() {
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
                (None, id, Some((label, class_name))) => labels.push(v1::Label {
                    id: id_text(id),
                    label,
                    class_name,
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
            .with("corrected", self.corrected)
            .with("refused", self.rejected)
            .print(output);
        if self.rejected > 0 && self.joined + self.unmatched + self.duplicates + self.corrected == 0 {
            return Err(CliError::rejected(
                "no label was accepted",
                "fix the errors listed above",
            ));
        }
        Ok(())
    }
}

/// The valid labels of a deployment's model. Earlier versions count too, because their predictions may still await labels.
async fn classes(client: &Client, deployment: &str) -> Result<Classes, CliError> {
    let request = v1::ListDeploymentsRequest {
        name: deployment.to_owned(),
    };
    let reply = client.serving().list_deployments(request).await?.into_inner();
    let mut replicas = reply.deployments.into_iter().flat_map(|found| found.replicas);
    let Some(replica) = replicas.find(|replica| replica.version > 0) else {
        return Ok(Classes::default());
    };
    let version = version_of(client, &replica.model, Which::Number(replica.version)).await?;
    let served = version.spec.unwrap_or_default().classes;
    let are_numbers = class_values(&served).is_some();
    if are_numbers && served.len() <= 2 {
        return Ok(Classes::default());
    }
    let request = v1::ListVersionsRequest { model: replica.model };
    let versions = client
        .registry()
        .list_versions(request)
        .await?
        .into_inner()
        .versions;
    let specs = versions.into_iter().filter_map(|version| version.spec);
    let all: BTreeSet<String> = specs.flat_map(|spec| spec.classes).collect();
    if are_numbers {
        return Ok(Classes {
            numbers: all.iter().filter_map(|name| name.parse().ok()).collect(),
            ..Classes::default()
        });
    }
    Ok(Classes {
        other_names: all.into_iter().filter(|name| !served.contains(name)).collect(),
        names: served,
        numbers: Vec::new(),
    })
}

/// A label's number and class name, or `None` if it is missing. The number of a class is its index in the served version, which
/// nodes before release 0.3 need.
fn label_value(label: &Value, classes: &Classes) -> Result<Option<(f64, String)>, String> {
    let Value::String(name) = label else {
        return match label.as_number() {
            Some(number) if !classes.numbers.is_empty() && !classes.numbers.contains(&number) => {
                Err(format!("{number} is not a class of the model"))
            }
            number => Ok(number.map(|number| (number, String::new()))),
        };
    };
    match classes.names.iter().position(|class| class == name) {
        #[allow(
            clippy::cast_precision_loss,
            reason = "a model has at most a thousand classes"
        )]
        Some(position) => Ok(Some((position as f64, name.clone()))),
        None if classes.other_names.contains(name) => Ok(Some((f64::NAN, name.clone()))),
        None => Err(format!(
            "`{name}` is not one of the classes {}",
            classes.names.join(", ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_a_number_or_the_name_of_a_class() {
        let classes = Classes {
            names: ["chargeback", "fraud"].map(str::to_owned).to_vec(),
            other_names: vec!["refund".to_owned()],
            numbers: Vec::new(),
        };
        let text = |text: &str| Value::String(text.to_owned());
        assert_eq!(
            label_value(&text("fraud"), &classes),
            Ok(Some((1.0, "fraud".to_owned())))
        );
        assert_eq!(
            label_value(&text("refund"), &classes).unwrap().unwrap().1,
            "refund"
        );
        assert_eq!(label_value(&Value::Null, &classes), Ok(None));
        assert_eq!(
            label_value(&Value::Bool(true), &Classes::default()),
            Ok(Some((1.0, String::new())))
        );
        assert_eq!(
            label_value(&text("none"), &classes),
            Err("`none` is not one of the classes chargeback, fraud".to_owned())
        );
        let numeric = Classes {
            numbers: vec![10.0, 20.0, 30.0],
            ..Classes::default()
        };
        assert!(label_value(&Value::Int64(20), &numeric).is_ok());
        assert!(label_value(&Value::Int64(1), &numeric).is_err());
    }
}
