//! `covey dataset backtest`. The Python package runs the backtest, and this prints its results.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, metric_json, print_notice};
use covey_state::TimeSpan;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::access::Access;
use crate::cell::{self, ParameterValue};
use crate::commands::feast::sibling_python;

/// The module of the Python package.
const MODULE: &str = "covey.backtesting";

/// Options of `covey dataset backtest`.
#[derive(Debug, clap::Args)]
pub struct Backtest {
    /// Labeled dataset with a grid spine, as NAME or NAME@VERSION. Uses the latest version if none is given
    dataset: String,
    /// Number of forecast origins
    #[arg(long, default_value_t = 4)]
    folds: u32,
    /// Time between forecast origins [default: the longest horizon]
    #[arg(long, value_name = "LENGTH")]
    step: Option<TimeSpan>,
    /// Season length of the seasonal naive baseline [default: 1d for periods that divide a day, 7d for days, otherwise one period]
    #[arg(long, value_name = "LENGTH")]
    season: Option<TimeSpan>,
    /// Also forecast this quantile, and report pinball loss and coverage. May be repeated
    #[arg(long = "quantile", value_name = "FRACTION")]
    quantiles: Vec<f64>,
    /// Training algorithm
    #[arg(long, default_value = "gradient_boosting_regression")]
    algorithm: String,
    /// Set a hyperparameter. May be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = cell::parse_parameter)]
    parameters: Vec<(String, ParameterValue)>,
    /// Feature to exclude from training. May be repeated
    #[arg(long, value_name = "FEATURE")]
    exclude: Vec<String>,
    /// Random seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Python interpreter with `covey` installed [default: the interpreter next to this binary, or python3]
    #[arg(long, value_name = "PROGRAM")]
    python: Option<PathBuf>,
}

/// The output of the module.
#[derive(Deserialize)]
struct Report {
    columns: Vec<String>,
    rows: Vec<Vec<Json>>,
}

impl Backtest {
    /// Runs the backtest and prints its metrics.
    pub(super) async fn run(self, access: &Access) -> Result<(), CliError> {
        let python = self.python.clone().or_else(sibling_python);
        let python = python.unwrap_or_else(|| PathBuf::from("python3"));
        let mut command = Command::new(&python);
        command.args(["-m", MODULE]).arg(self.arguments().to_string());
        command.envs(connection(access)).stderr(Stdio::inherit());
        let failed = |reason: String| {
            let message = format!("`{} -m {MODULE}` failed: {reason}", python.display());
            let hint =
                "see any error above; it needs the `covey` package, and --python selects another interpreter";
            CliError::rejected(message, hint)
        };
        let output = tokio::task::spawn_blocking(move || command.output()).await;
        let output = output.map_err(|error| failed(error.to_string()))?;
        let output = output.map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(output.status.to_string()));
        }
        let report: Report =
            serde_json::from_slice(&output.stdout).map_err(|error| failed(error.to_string()))?;
        let mut listing = Listing::with_headers(report.columns);
        for row in report.rows {
            listing.row(row.into_iter().map(|value| match value.as_f64() {
                Some(number) if value.is_f64() => metric_json(number, access.output),
                _ => value,
            }));
        }
        listing.print(access.output);
        print_notice("a row without an origin covers all folds, and one without a horizon all horizons");
        Ok(())
    }

    /// The keyword arguments of `Client.backtest`.
    fn arguments(self) -> Json {
        let (numbers, strings) = cell::split_parameters(self.parameters);
        let numbers = numbers.into_iter().map(|(name, value)| (name, Json::from(value)));
        let strings = strings.into_iter().map(|(name, value)| (name, Json::from(value)));
        json!({
            "dataset": self.dataset,
            "folds": self.folds,
            "step": self.step.map(milliseconds),
            "season": self.season.map(milliseconds),
            "quantiles": self.quantiles,
            "algorithm": self.algorithm,
            "parameters": Json::Object(numbers.chain(strings).collect()),
            "exclude": self.exclude,
            "seed": self.seed,
        })
    }
}

fn milliseconds(span: TimeSpan) -> String {
    format!("{}ms", span.micros() / 1_000)
}

/// The connection options as environment variables, which keeps a token out of the process list.
fn connection(access: &Access) -> impl Iterator<Item = (&'static str, OsString)> {
    let variables = [
        ("COVEY_ENDPOINT", access.endpoint.clone().map(OsString::from)),
        ("COVEY_CONTEXT", access.context.clone().map(OsString::from)),
        ("COVEY_PROJECT", access.project.clone().map(OsString::from)),
        ("COVEY_TOKEN", access.token.clone().map(OsString::from)),
        ("COVEY_USER", access.user.clone().map(OsString::from)),
        ("COVEY_CA", access.ca.clone().map(OsString::from)),
        ("COVEY_CERT", access.cert.clone().map(OsString::from)),
        ("COVEY_KEY", access.key.clone().map(OsString::from)),
        ("COVEY_TIMEOUT", Some(milliseconds(access.timeout).into())),
    ];
    variables
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
}
