//! `covey score`: scores rows with a model file and no cluster, for the Python client's local models. Users do not run it, so
//! it is hidden.
//!
//! Both directions use JSON lines. The first output line describes the model. Each input line is a batch of columns in the
//! model's input order, and produces one output line. Numbers travel as their IEEE 754 bits, so that none is rounded.

use std::io::Write;
use std::path::PathBuf;

use anyhow::ensure;
use covey_cli_core::error::CliError;
use covey_ml::frame::{Column, Frame};
use covey_registry::scorer::Scorer;
use serde::Deserialize;
use serde_json::{Value as Json, json};

/// Options of `covey score`.
#[derive(Debug, clap::Args)]
pub(super) struct Score {
    /// Algorithm under which the model version is registered
    #[arg(long)]
    algorithm: String,
    /// Model file, which is the version's first artifact
    file: PathBuf,
}

impl Score {
    pub(super) fn run(self) -> Result<(), CliError> {
        let bytes = std::fs::read(&self.file).map_err(|error| CliError::file(&self.file, &error))?;
        serve(&self.algorithm, &bytes)
            .map_err(|error| CliError::rejected(format!("{error:#}"), "check the model file and the rows"))
    }
}

/// The values of one input.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum InputValues {
    Numeric(Vec<u64>),
    Categorical(Vec<Option<String>>),
}

fn serve(algorithm: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let scorer = Scorer::read(algorithm, bytes)?;
    ensure!(
        scorer.external().is_none(),
        "an external model runs only in a deployment"
    );
    let kinds: Vec<_> = scorer.inputs().into_iter().map(|(_, kind)| kind).collect();
    let description = json!({
        "kinds": kinds,
        "outputs": scorer.outputs(),
        "classes": scorer.has_class_outputs(),
    });
    let mut output = std::io::stdout().lock();
    writeln!(output, "{description}")?;
    for line in std::io::stdin().lines() {
        let scores = score(&scorer, serde_json::from_str(&line?)?)?;
        writeln!(output, "{scores}")?;
    }
    Ok(())
}

fn score(scorer: &Scorer, batch: Vec<(String, InputValues)>) -> anyhow::Result<Json> {
    let columns = batch.into_iter().map(|(name, values)| match values {
        InputValues::Numeric(bits) => {
            let numbers: Vec<f64> = bits.into_iter().map(f64::from_bits).collect();
            Column::float(name, numbers)
        }
        InputValues::Categorical(strings) => Column::text(name, strings),
    });
    let scores = scorer.predict(&Frame::new(columns.collect())?)?;
    let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
    Ok(json!({
        "predictions": bits(&scores.predictions),
        "values": bits(&scores.outputs),
    }))
}
