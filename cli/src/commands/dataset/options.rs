//! The options of `covey dataset build`, and the specification that they describe.

use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_files::{ColumnSelection, FormatOptions};
use covey_proto::v1;
use covey_proto::v1::spine::{FileSpine, GridSpine, Kind, ServedSpine, ViewSpine};
use covey_state::catalog::calendar::PeriodLength;
use covey_state::jobs::dataset::LabelFunction;
use covey_state::{DataType, TimeSpan, Timestamp};

use crate::cell;
use crate::commands::dataset_build::JobFlags;
use crate::commands::export_table::TableFlags;
use crate::commands::feature::{catalog, request_types};
use crate::commands::input::FormatFlags;
use crate::commands::table_upload;

/// Options of `covey dataset build`.
#[derive(Debug, clap::Args)]
pub struct Build {
    /// Name of the dataset
    name: String,
    /// Feature service that defines the features to join
    #[arg(long)]
    service: String,
    /// Read training examples from this feature view. Requires --from and --until
    #[arg(
        long,
        value_name = "VIEW",
        required_unless_present_any = ["spine_file", "spine_deployment"],
        requires_all = ["from", "until"]
    )]
    spine_view: Option<String>,
    /// Read training examples from this file, in any format that `covey feature push` supports. Requires --timestamp
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "spine_view",
        requires = "timestamp"
    )]
    spine_file: Option<PathBuf>,
    #[command(flatten)]
    format: FormatFlags,
    /// Use this deployment's logged predictions as training examples, with the feature values that were served
    #[arg(long, value_name = "DEPLOYMENT", conflicts_with_all = ["spine_view", "spine_file", "timestamp"])]
    spine_deployment: Option<String>,
    /// Timestamp column for the point-in-time join [default: the event time, with --spine-view]
    #[arg(long, value_name = "COLUMN")]
    timestamp: Option<String>,
    /// Only include examples at or after this time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp, conflicts_with = "spine_file")]
    from: Option<Timestamp>,
    /// Only include examples before this time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp, conflicts_with = "spine_file")]
    until: Option<Timestamp>,
    /// Label column. With --spine-deployment, the name to give the label column
    #[arg(long, value_name = "COLUMN")]
    label: Option<String>,
    /// Copy this column of the spine view into the training set, without training on it. Can be repeated
    #[arg(long, value_name = "COLUMN", requires = "spine_view")]
    keep: Vec<String>,
    /// Keep all rows of the spine view that share an entity and event time, instead of only the last
    #[arg(long, requires = "spine_view")]
    keep_ties: bool,
    /// Let each example of the spine view also see the earlier events that arrived up to its created time, as a recorded event does
    #[arg(long, requires = "spine_view", conflicts_with_all = ["timestamp", "period"])]
    at_arrival: bool,
    /// Only include the rows of the spine view for which this SQL condition is true. Features are still computed from all rows
    #[arg(long, value_name = "SQL", requires = "spine_view", conflicts_with = "period")]
    filter: Option<String>,
    /// Compute the features that a prediction has not logged with the service's definition as of that prediction, instead of leaving them null
    #[arg(long, requires = "spine_deployment")]
    recompute: bool,
    #[command(flatten)]
    grid: GridFlags,
    /// Keep only this fraction of the negative examples, and add a weight column. Requires a binary label
    #[arg(long, value_name = "FRACTION", requires = "label")]
    negative_fraction: Option<f64>,
    /// Seed that selects the negative examples to keep [default: 0]
    #[arg(long, value_name = "SEED", requires = "negative_fraction")]
    sampling_seed: Option<u64>,
    /// After the build, export the part files to this empty /PATH on the node or {s3,gs,abfss}://BUCKET/PATH, like `covey dataset export`
    #[arg(long, value_name = "LOCATION", conflicts_with = "no_wait")]
    pub(super) export_to: Option<String>,
    #[command(flatten)]
    pub(super) table: TableFlags,
    #[command(flatten)]
    pub(super) job: JobFlags,
}

/// Options that turn the spine view into a grid for forecasting.
#[derive(Debug, clap::Args)]
struct GridFlags {
    /// Build a forecasting grid with target periods of this length, such as 1d or 1mo: every entity of --spine-view at regular origins from --from
    #[arg(long, value_name = "LENGTH", requires_all = ["spine_view", "horizons"], conflicts_with_all = ["timestamp", "keep_ties"])]
    period: Option<PeriodLength>,
    /// Target periods of each origin of a grid, separated by commas. Horizon 1 starts at the origin
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', requires = "period")]
    horizons: Vec<u32>,
    /// Time between the origins of a grid [default: --period]
    #[arg(long, value_name = "LENGTH", requires = "period")]
    every: Option<PeriodLength>,
    /// IANA time zone of a grid's periods, which then follow its calendar. Weeks start on Monday
    #[arg(long, value_name = "ZONE", requires = "period")]
    period_time_zone: Option<String>,
    /// Date or local time at which some period of a grid's calendar begins
    #[arg(long, value_name = "TIME", requires = "period")]
    period_anchor: Option<String>,
    /// Function that aggregates the label over a target period: sum, count, mean, min, max or last [default: sum]
    #[arg(long, value_name = "FUNCTION", requires = "period")]
    label_function: Option<LabelFunction>,
    /// Time after the end of a target period by which all its rows have arrived [default: 0s]
    #[arg(long, value_name = "LENGTH", requires = "period")]
    label_delay: Option<TimeSpan>,
    /// Leave out the target periods without rows, whose sum and count are otherwise zero
    #[arg(long, requires = "period")]
    skip_empty: bool,
    /// Leave out the target periods after an entity's last row
    #[arg(long, requires = "period")]
    skip_inactive: bool,
}

impl Build {
    /// The specification. Uploads a file of examples.
    pub(super) async fn spec(self, client: &Client) -> Result<v1::DatasetSpec, CliError> {
        let timestamp = self.timestamp.unwrap_or_default();
        let kind = match (self.spine_view, self.spine_file, self.grid.period) {
            _ if self.spine_deployment.is_some() => Kind::Served(ServedSpine {
                deployment: self.spine_deployment.unwrap_or_default(),
                from_micros: self.from.map(Timestamp::micros),
                until_micros: self.until.map(Timestamp::micros),
                recompute: self.recompute,
            }),
            (Some(view), _, Some(period)) => Kind::Grid(GridSpine {
                view,
                from_micros: self.from.map_or(i64::MIN, Timestamp::micros),
                until_micros: self.until.map_or(i64::MAX, Timestamp::micros),
                horizons: self.grid.horizons,
                function: self
                    .grid
                    .label_function
                    .unwrap_or(LabelFunction::Sum)
                    .name()
                    .to_owned(),
                delay_micros: self.grid.label_delay.map_or(0, TimeSpan::micros),
                skip_empty: self.grid.skip_empty,
                skip_inactive: self.grid.skip_inactive,
                ..GridSpine::with_periods(
                    period,
                    self.grid.every,
                    self.grid.period_time_zone,
                    self.grid.period_anchor.as_deref(),
                )
                .map_err(|error| CliError::usage(error.to_string(), "see `covey dataset build --help`"))?
            }),
            (Some(view), _, None) => Kind::View(ViewSpine {
                keep_ties: self.keep_ties,
                at_arrival: self.at_arrival,
                filter: self.filter.unwrap_or_default(),
                view,
                timestamp,
                from_micros: self.from.map_or(i64::MIN, Timestamp::micros),
                until_micros: self.until.map_or(i64::MAX, Timestamp::micros),
            }),
            (None, Some(file), _) => {
                let examples = Examples {
                    service: &self.service,
                    timestamp: &timestamp,
                    label: self.label.as_deref(),
                    format: self.format.options()?,
                };
                let artifact = Some(examples.upload(client, &file).await?);
                Kind::File(FileSpine { artifact, timestamp })
            }
            (None, None, _) => {
                return Err(CliError::usage(
                    "no spine is given",
                    "add --spine-view, --spine-file or --spine-deployment",
                ));
            }
        };
        let spine = Some(v1::Spine { kind: Some(kind) });
        Ok(v1::DatasetSpec {
            name: self.name,
            service: self.service,
            spine,
            label: self.label.unwrap_or_default(),
            keep: self.keep,
            negative_sampling: self.negative_fraction.map(|fraction| v1::NegativeSampling {
                fraction,
                seed: self.sampling_seed.unwrap_or(0),
            }),
        })
    }
}

/// The column roles in a file of examples.
struct Examples<'a> {
    service: &'a str,
    timestamp: &'a str,
    label: Option<&'a str>,
    format: FormatOptions,
}

impl Examples<'_> {
    /// Uploads a file of examples as Parquet. The label gets the narrowest type that holds all of its values.
    async fn upload(&self, client: &Client, path: &Path) -> Result<v1::Artifact, CliError> {
        let mut types = request_types(&catalog(client).await?, self.service);
        types.insert(self.timestamp.to_owned(), DataType::Timestamp);
        let label = self.label.map(|label| (label.to_owned(), label.to_owned()));
        let columns = ColumnSelection::declared(types, Vec::from_iter(label));
        let mut format = self.format.clone();
        format.row_time = Some(self.timestamp.to_owned());
        table_upload::upload_with_format(client, path, columns, &format).await
    }
}
