//! `covey dataset`: point-in-time training sets.

use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_notice, timestamp_json, warn};
use covey_cli_core::progress;
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_files::{ColumnSelection, FormatOptions, UndeclaredColumns};
use covey_proto::v1;
use covey_proto::v1::spine::{FileSpine, Kind, ServedSpine, ViewSpine};
use covey_state::{DataType, Timestamp};
use serde_json::{Map, Value as Json};

pub(crate) use super::dataset_build::build;
use super::dataset_build::{self, JobFlags, Started};
use super::feature::{catalog, request_types};
use super::input::FormatFlags;
use super::{artifact, output_files, table_upload};
use crate::access::Access;
use crate::cell;

/// Subcommands of `covey dataset`.
#[derive(Debug, clap::Subcommand)]
pub enum Dataset {
    /// Build a new dataset version with a point-in-time join
    #[command(after_help = "Examples:\n  \
        covey dataset build flight_delay --service flight_delay --label late \\\n      \
        --spine-view flight_outcomes --timestamp scheduled_departure --from 2013-01-01 --until 2013-04-01\n  \
        covey dataset build flight_delay --service flight_delay --label late \\\n      \
        --spine-file examples.parquet --timestamp at\n  \
        covey dataset build flight_served --service flight_delay --label late --spine-deployment flight-delay\n\n\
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
    /// Have a node write a dataset version's part files and `_manifest.json` to a directory or bucket
    #[command(
        after_help = "Examples:\n  covey dataset export flight_delay@3 --to s3://lake/sets/flight_delay-3"
    )]
    Export {
        /// Dataset, as NAME or NAME@VERSION. Uses the latest version if none is given
        dataset: VersionedName,
        /// Empty or new /PATH on the node, or s3://BUCKET/PATH. The node's --allow-export must permit it
        #[arg(long, value_name = "LOCATION")]
        to: String,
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
        let (name, version) = match text.split_once('@') {
            None => (text, 0),
            Some((name, digits)) => {
                let number = digits.parse().ok().filter(|number| *number > 0);
                (
                    name,
                    number.ok_or_else(|| format!("`{digits}` in `{text}` is not a version"))?,
                )
            }
        };
        if name.is_empty() {
            Err(format!("`{text}` has no name"))
        } else {
            Ok(Self {
                name: name.to_owned(),
                version,
            })
        }
    }
}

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
    /// Keep all rows of the spine view that share an entity and event time, instead of only the last
    #[arg(long, requires = "spine_view")]
    keep_ties: bool,
    /// Keep only this fraction of the negative examples, and add a weight column. Requires a binary label
    #[arg(long, value_name = "FRACTION", requires = "label")]
    negative_fraction: Option<f64>,
    /// Seed that selects the negative examples to keep [default: 0]
    #[arg(long, value_name = "SEED", requires = "negative_fraction")]
    sampling_seed: Option<u64>,
    /// After the build, export the part files to this empty /PATH on the node or s3://BUCKET/PATH, like `covey dataset export`
    #[arg(long, value_name = "LOCATION", conflicts_with = "no_wait")]
    export_to: Option<String>,
    #[command(flatten)]
    job: JobFlags,
}

impl Dataset {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::Build(options) => {
                let (job, export_to) = (options.job, options.export_to.clone());
                let spec = options.spec(&client).await?;
                match export_to {
                    Some(location) => {
                        build_and_export(&client, (spec, job), &location, access.output).await?
                    }
                    None => build_and_print(&client, spec, job, access.output).await?,
                }
            }
            Self::Rebuild { dataset, job } => {
                let earlier = find(&client, &dataset).await?;
                let job = job.inheriting(&earlier);
                build_and_print(&client, earlier.spec.unwrap_or_default(), job, access.output).await?;
            }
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
                let manifest = find(&client, &dataset).await?;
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
            Self::Export { dataset, to } => {
                output_files::export_dataset(&client, &dataset.name, dataset.version, &to).await?;
            }
            Self::Verify { dataset } => return verify(&client, dataset, access.output).await,
        }
        Ok(())
    }
}

impl Build {
    async fn spec(self, client: &Client) -> Result<v1::DatasetSpec, CliError> {
        let timestamp = self.timestamp.unwrap_or_default();
        let kind = match (self.spine_view, self.spine_file) {
            _ if self.spine_deployment.is_some() => Kind::Served(ServedSpine {
                deployment: self.spine_deployment.unwrap_or_default(),
                from_micros: self.from.map(Timestamp::micros),
                until_micros: self.until.map(Timestamp::micros),
            }),
            (Some(view), _) => Kind::View(ViewSpine {
                keep_ties: self.keep_ties,
                view,
                timestamp,
                from_micros: self.from.map_or(i64::MIN, Timestamp::micros),
                until_micros: self.until.map_or(i64::MAX, Timestamp::micros),
            }),
            (None, Some(file)) => {
                let examples = Examples {
                    service: &self.service,
                    timestamp: &timestamp,
                    label: self.label.as_deref(),
                    format: self.format.options()?,
                };
                let artifact = Some(examples.upload(client, &file).await?);
                Kind::File(FileSpine { artifact, timestamp })
            }
            (None, None) => {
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
        let columns = ColumnSelection {
            types,
            renames: self
                .label
                .iter()
                .map(|&label| (label.to_owned(), label.to_owned()))
                .collect(),
            undeclared: UndeclaredColumns::Ignore,
        };
        table_upload::upload_with_format(client, path, columns, &self.format).await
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
    (spec, flags): (v1::DatasetSpec, JobFlags),
    location: &str,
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
    output_files::export_dataset(client, &name, manifest.version, location).await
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
        .print(output);
    if reply.identical {
        return Ok(());
    }
    Err(CliError::rejected(
        "the bytes differ",
        "the history that it read may have expired; inspect the recorded version with `covey dataset download`",
    ))
}

/// The version that needs no rebuild, if any. Prints a warning if it lacks new rows.
pub(crate) async fn up_to_date(
    client: &Client,
    request: v1::CheckDatasetRequest,
) -> Result<Option<u64>, CliError> {
    let spec = request.spec.clone().unwrap_or_default();
    let reply = match client.features().check_dataset(request).await {
        // Older servers have no revisions, and with authentication they deny unknown calls.
        Err(status)
            if matches!(
                status.code(),
                tonic::Code::Unimplemented | tonic::Code::PermissionDenied
            ) =>
        {
            let built = versions(client, &spec.name).await?.into_iter();
            return Ok(built
                .filter(|it| it.spec.as_ref() == Some(&spec))
                .map(|it| it.version)
                .max());
        }
        reply => reply?.into_inner(),
    };
    reply.warnings.iter().for_each(|warning| warn(warning));
    Ok(Some(reply.version).filter(|version| *version > 0))
}

fn listing(manifests: &[v1::DatasetManifest]) -> Listing {
    let mut headers = vec![
        "dataset", "version", "rows", "columns", "service", "label", "built", "sha256",
    ];
    // Most clusters have never erased one.
    let some_erased = manifests
        .iter()
        .any(|manifest| manifest.erased_at_micros.is_some());
    headers.extend(some_erased.then_some("erased"));
    let mut listing = Listing::new(&headers);
    for manifest in manifests {
        let spec = manifest.spec.clone().unwrap_or_default();
        let fields: [Json; 8] = [
            spec.name.into(),
            manifest.version.into(),
            manifest.rows.into(),
            manifest.columns.len().into(),
            spec.service.into(),
            spec.label.into(),
            timestamp_json(manifest.created_at_micros),
            manifest.content_sha256.get(..12).unwrap_or_default().into(),
        ];
        let erased = some_erased.then(|| timestamp_json(manifest.erased_at_micros.unwrap_or_default()));
        listing.row(fields.into_iter().chain(erased));
    }
    listing
}

fn card(manifest: &v1::DatasetManifest) -> Card {
    let spec = manifest.spec.clone().unwrap_or_default();
    let spine = match spec.spine.and_then(|spine| spine.kind) {
        Some(Kind::View(view)) => {
            let (from, until) = (
                timestamp_json(view.from_micros),
                timestamp_json(view.until_micros),
            );
            let text = |at: &Json| at.as_str().unwrap_or("-").to_owned();
            format!("view {}, {} to {}", view.view, text(&from), text(&until))
        }
        Some(Kind::Served(served)) => format!("deployment {}, as it was served", served.deployment),
        Some(Kind::File(file)) => format!(
            "file {}",
            file.artifact.map(|artifact| artifact.name).unwrap_or_default()
        ),
        None => String::new(),
    };
    let positions: Map<String, Json> = manifest
        .log_indexes
        .iter()
        .map(|position| (format!("g{}", position.group), position.index.into()))
        .collect();
    let versions: Map<String, Json> = manifest
        .view_versions
        .iter()
        .map(|(view, version)| (view.clone(), (*version).into()))
        .collect();
    Card::default()
        .with("dataset", spec.name)
        .with("version", manifest.version)
        .with("service", spec.service)
        .with(
            "service revision",
            covey_cli_core::output::version(manifest.service_revision),
        )
        .with("stale features", manifest.stale_features.clone())
        .with("spine", spine)
        .with("label", spec.label)
        .with("negative fraction", spec.negative_sampling.map(|it| it.fraction))
        .with("weight column", manifest.weight_column.clone())
        .with(
            "label policy",
            crate::definition::labels::policy_json(manifest.label_policy.as_ref()),
        )
        .with("mature until", timestamp_json(manifest.label_cutoff_micros))
        .with("rows", manifest.rows)
        .with("partitions", manifest.partitions.len())
        .with("columns", manifest.columns.clone())
        .with("masked columns", manifest.masked.clone())
        .with("log positions", positions)
        .with("schema versions", versions)
        .with("bytes", manifest.artifact.as_ref().map_or(0, |file| file.bytes))
        .with("sha256", manifest.content_sha256.clone())
        .with("built", timestamp_json(manifest.created_at_micros))
        .with(
            "erased",
            timestamp_json(manifest.erased_at_micros.unwrap_or_default()),
        )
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
