//! `covey dataset`: point-in-time training sets.

mod backtest;
mod display;
mod options;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_cli_core::progress;
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_proto::v1;

pub(crate) use self::backtest::Backtest;
use self::display::{card, listing};
pub(crate) use self::options::Build;
pub(crate) use super::dataset_build::build;
use super::dataset_build::{self, JobFlags, Started};
use super::{artifact, output_files};
use crate::access::Access;
use crate::commands::export_table::TableFlags;

/// Subcommands of `covey dataset`.
#[derive(Debug, clap::Subcommand)]
pub enum Dataset {
    /// Build a new dataset version with a point-in-time join
    #[command(after_help = "Examples:\n  \
        covey dataset build flight_delay --service flight_delay --label late \\\n      \
        --spine-view flight_outcomes --timestamp scheduled_departure --from 2013-01-01 --until 2013-04-01\n  \
        covey dataset build flight_delay --service flight_delay --label late \\\n      \
        --spine-file examples.parquet --timestamp at\n  \
        covey dataset build flight_served --service flight_delay --label late --spine-deployment flight-delay\n  \
        covey dataset build demand --service demand --label units --spine-view sales \\\n      \
        --from 2025-01-01 --until 2026-01-01 --period 1d --horizons 1,2,3\n\n\
        The spine supplies the training examples. Each row is joined with the feature values known at its\n\
        timestamp. With --spine-deployment, rows keep the features that were served and use the labels\n\
        submitted with `covey label push`.")]
    Build(Box<Build>),
    /// Build a new version from an existing one's specification, with the current rows and feature definitions
    #[command(after_help = "Examples:\n  covey dataset rebuild flight_delay")]
    Rebuild {
        /// Dataset, as NAME or NAME@VERSION. Uses the latest version if none is given
        dataset: VersionedName,
        /// Options of the build's job
        #[command(flatten)]
        job: JobFlags,
    },
    /// Run a rolling backtest on a dataset with a grid spine. Requires the `covey` Python package
    #[command(after_help = "Examples:\n  \
        covey dataset backtest demand --folds 6 --quantile 0.1 --quantile 0.9 --set objective=poisson\n\n\
        Each fold trains on what was known at its origin and predicts all horizons. The temporary datasets,\n\
        models and deployment are deleted afterwards.")]
    Backtest(Box<Backtest>),
    /// List dataset versions
    #[command(after_help = "Examples:\n  covey dataset list\n  covey dataset list flight_delay")]
    List {
        /// Only list versions of this dataset
        name: Option<String>,
    },
    /// Show a dataset version, including its sources and their log positions
    #[command(
        after_help = "Examples:\n  covey dataset show flight_delay\n  covey dataset show flight_delay@3"
    )]
    Show {
        /// Dataset, as NAME or NAME@VERSION. Uses the latest version if none is given
        dataset: VersionedName,
    },
    /// Download a dataset version as a Parquet file, or as a directory of part files
    #[command(
        after_help = "Examples:\n  covey dataset download flight_delay@3 --to flight_delay.parquet\n  \
        covey dataset download flight_delay@3 --parts flight_delay"
    )]
    Download {
        /// Dataset, as NAME or NAME@VERSION. Uses the latest version if none is given
        dataset: VersionedName,
        /// Output file [default: NAME-VERSION.parquet]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
        /// Write the part files and `_manifest.json` to this directory. Repeat the command to resume
        #[arg(long, value_name = "DIR", conflicts_with = "to")]
        parts: Option<PathBuf>,
    },
    /// Have a node write a dataset version's part files and `_manifest.json` to a directory or bucket, or its rows to a database table
    #[command(
        after_help = "Examples:\n  covey dataset export flight_delay@3 --to s3://lake/sets/flight_delay-3"
    )]
    Export {
        /// Dataset, as NAME or NAME@VERSION. Uses the latest version if none is given
        dataset: VersionedName,
        /// Empty or new /PATH on the node, or {s3,gs,abfss}://BUCKET/PATH. The node's --allow-export must permit it. With --table, a database
        #[arg(id = "export_to", long = "to", value_name = "LOCATION")]
        to: String,
        #[command(flatten)]
        table: TableFlags,
    },
    /// Rebuild a dataset version from its manifest and check that it is byte-identical
    #[command(after_help = "Examples:\n  covey dataset verify flight_delay@3")]
    Verify {
        /// Dataset, as NAME or NAME@VERSION. Uses the latest version if none is given
        dataset: VersionedName,
    },
}

/// A versioned object: `NAME` or `NAME@VERSION`; version 0 means the newest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionedName {
    pub(crate) name: String,
    pub(crate) version: u64,
}

impl std::str::FromStr for VersionedName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        covey_definitions::parse_versioned_name(text).map(|(name, version)| Self { name, version })
    }
}

impl Dataset {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::Build(options) => {
                let job = options.job;
                let export_to = options.table.optional_request(options.export_to.as_deref())?;
                let spec = options.spec(&client).await?;
                match export_to {
                    Some(to) => build_and_export(&client, spec, job, to, access.output).await?,
                    None => build_and_print(&client, spec, job, access.output).await?,
                }
            }
            Self::Rebuild { dataset, job } => {
                let earlier = find(&client, &dataset).await?;
                let job = job.inheriting(&earlier);
                build_and_print(&client, earlier.spec.unwrap_or_default(), job, access.output).await?;
            }
            Self::Backtest(options) => options.run(access).await?,
            Self::List { name } => {
                let name = name.unwrap_or_default();
                listing(&versions(&client, &name).await?).print(access.output);
            }
            Self::Show { dataset } => {
                let manifest = find(&client, &dataset).await?;
                let files = (manifest.parts.as_slice(), manifest.exports.as_slice());
                output_files::describe(card(&manifest), files, access.output).print(access.output);
            }
            Self::Download { dataset, to, parts } => {
                let manifest = find_readable(&client, &dataset).await?;
                artifact::check_pii_access("the training set", &manifest.personal)?;
                if let Some(directory) = parts {
                    return output_files::download(&client, manifest, &directory).await;
                }
                let to =
                    to.unwrap_or_else(|| format!("{}-{}.parquet", dataset.name, manifest.version).into());
                let file = manifest.artifact.unwrap_or_default();
                artifact::download(&client, &file, &to).await?;
                print_notice(&format!("{} bytes in {}", file.bytes, to.display()));
            }
            Self::Export { dataset, to, table } => {
                output_files::export_dataset(&client, &dataset.name, dataset.version, table.request(&to))
                    .await?;
            }
            Self::Verify { dataset } => return verify(&client, dataset, access.output).await,
        }
        Ok(())
    }
}

/// Builds a version and prints it, or prints the job's ID with `--no-wait`.
async fn build_and_print(
    client: &Client,
    spec: v1::DatasetSpec,
    flags: JobFlags,
    output: Output,
) -> Result<(), CliError> {
    match dataset_build::start(client, spec, flags).await? {
        Started::Built(manifest) => card(&manifest).print(output),
        Started::Job(id) => super::job::print_submitted(&id, output),
    }
    Ok(())
}

/// Builds a version, prints it and exports it.
async fn build_and_export(
    client: &Client,
    spec: v1::DatasetSpec,
    flags: JobFlags,
    destination: v1::ExportOutputRequest,
    output: Output,
) -> Result<(), CliError> {
    let name = spec.name.clone();
    let Started::Built(manifest) = dataset_build::start(client, spec, flags).await? else {
        return Err(CliError::usage(
            "--export-to needs the finished build",
            "remove --no-wait",
        ));
    };
    card(&manifest).print(output);
    output_files::export_dataset(client, &name, manifest.version, destination).await
}

/// The versions of the dataset with this name; of all datasets if the name is empty.
pub(crate) async fn versions(client: &Client, name: &str) -> Result<Vec<v1::DatasetManifest>, CliError> {
    list(client, name, 0).await
}

/// Like [`versions`]. Only version `chunks_of` lists the chunks of its file; 0 is the newest.
async fn list(client: &Client, name: &str, chunks_of: u64) -> Result<Vec<v1::DatasetManifest>, CliError> {
    let request = v1::ListDatasetsRequest {
        name: name.to_owned(),
        chunks_of: Some(chunks_of),
    };
    Ok(client
        .features()
        .list_datasets(request)
        .await?
        .into_inner()
        .datasets)
}

/// The manifest of a version.
pub(crate) async fn find(client: &Client, target: &VersionedName) -> Result<v1::DatasetManifest, CliError> {
    let versions = list(client, &target.name, target.version).await?.into_iter();
    let matching = versions
        .filter(|manifest| {
            manifest
                .spec
                .as_ref()
                .is_some_and(|spec| spec.name == target.name)
        })
        .filter(|manifest| target.version == 0 || manifest.version == target.version);
    matching.max_by_key(|manifest| manifest.version).ok_or_else(|| {
        let message = match target.version {
            0 => format!("dataset `{}` does not exist", target.name),
            version => format!("dataset `{}` has no version {version}", target.name),
        };
        CliError::rejected(message, "see `covey dataset list`")
    })
}

/// Like [`find`], but rejects a version whose file was erased.
pub(crate) async fn find_readable(
    client: &Client,
    dataset: &VersionedName,
) -> Result<v1::DatasetManifest, CliError> {
    let manifest = find(client, dataset).await?;
    if manifest.erased_at_micros.is_some() {
        let message = format!(
            "`{}@{}` is erased, because it held an entity that was erased",
            dataset.name, manifest.version
        );
        return Err(CliError::rejected(
            message,
            "build a new version with `covey dataset build`",
        ));
    }
    Ok(manifest)
}

async fn verify(client: &Client, dataset: VersionedName, output: Output) -> Result<(), CliError> {
    let spinner = progress::spinner("rebuilding the dataset");
    let request = v1::VerifyDatasetRequest {
        name: dataset.name,
        version: dataset.version,
    };
    let reply = client
        .features()
        .verify_dataset(with_long_timeout(request))
        .await?
        .into_inner();
    spinner.finish_and_clear();
    Card::default()
        .with("identical", reply.identical)
        .with("recorded sha256", reply.recorded_sha256)
        .with("rebuilt sha256", reply.rebuilt_sha256)
        .with("compared", if reply.compared_by_row { "rows" } else { "bytes" })
        .print(output);
    if reply.identical {
        return Ok(());
    }
    Err(CliError::rejected(
        if reply.compared_by_row { "the rows differ" } else { "the bytes differ" },
        if reply.erased_since_build {
            "entities were erased since the build, and a rebuild lacks their rows; build a new version with `covey dataset build`"
        } else {
            "the history that it read may have expired; inspect the recorded version with `covey dataset download`"
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_carry_a_version() {
        assert_eq!(
            "d@3".parse(),
            Ok(VersionedName {
                name: "d".to_owned(),
                version: 3
            })
        );
        assert_eq!(
            "d".parse(),
            Ok(VersionedName {
                name: "d".to_owned(),
                version: 0
            })
        );
        for invalid in ["d@", "d@x", "d@0", "@3", ""] {
            assert!(invalid.parse::<VersionedName>().is_err(), "{invalid}");
        }
    }
}
