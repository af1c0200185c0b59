//! Downloads and exports the part files of training sets and batch prediction results.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_cli_core::progress;
use covey_client::Client;
use covey_proto::convert::output;
use covey_proto::v1;
use covey_state::registry::output_files::{MANIFEST_NAME, part_name};

use super::artifact;

/// The name of the manifest until all parts are downloaded. It shows which version the parts belong to.
const PENDING_NAME: &str = ".covey_download";

/// Adds the parts of an output that has several, and its export locations if it has any.
pub(crate) fn describe(
    mut card: Card,
    (parts, exports): (&[v1::OutputPart], &[String]),
    format: Output,
) -> Card {
    if !parts.is_empty() {
        card = match format {
            Output::Json => card.with("parts", output::parts_json(parts)),
            Output::Table => card.with("parts", parts.len()),
        };
    }
    if exports.is_empty() { card } else { card.with("exports", exports.to_vec()) }
}

/// Downloads each part of a training set into a directory that is empty or holds an earlier download of it, and writes the
/// manifest last.
pub(crate) async fn download(
    client: &Client,
    dataset: v1::DatasetManifest,
    directory: &Path,
) -> Result<(), CliError> {
    let file = dataset.artifact.unwrap_or_default();
    let mut parts = dataset.parts;
    if parts.is_empty() {
        parts.push(v1::OutputPart {
            first_chunk: 0,
            chunks: file.chunks.len() as u64,
            bytes: file.bytes,
            rows: dataset.rows,
            sha256: file.sha256.clone(),
        });
    }
    let write_error = |error: std::io::Error| CliError::file(directory, &error);
    fs::create_dir_all(directory).map_err(write_error)?;
    let manifest = output::manifest(&file.sha256, &parts);
    let intact = intact_parts(directory, &parts, &manifest)?;
    claim(directory, &manifest).map_err(write_error)?;
    for (position, part) in parts.iter().enumerate() {
        let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let chunks = file
            .chunks
            .iter()
            .skip(count(part.first_chunk))
            .take(count(part.chunks));
        let part = v1::Artifact {
            name: part_name(position),
            bytes: part.bytes,
            sha256: part.sha256.clone(),
            chunks: chunks.cloned().collect(),
        };
        let to = directory.join(&part.name);
        if !intact.contains(&position) {
            artifact::download(client, &part, &to).await?;
        }
    }
    fs::rename(directory.join(PENDING_NAME), directory.join(MANIFEST_NAME)).map_err(write_error)?;
    print_notice(&format!("{} rows in {}", dataset.rows, directory.display()));
    Ok(())
}

/// Returns the positions of the intact parts. Rejects a directory with any other visible file, which readers would take for more rows,
/// unless it is a corrupt part of this download.
fn intact_parts(
    directory: &Path,
    parts: &[v1::OutputPart],
    manifest: &str,
) -> Result<BTreeSet<usize>, CliError> {
    let read_error = |error: std::io::Error| CliError::file(directory, &error);
    let is_our_manifest =
        |name: &str| fs::read(directory.join(name)).is_ok_and(|found| found == manifest.as_bytes());
    let is_claimed = is_our_manifest(MANIFEST_NAME) || is_our_manifest(PENDING_NAME);
    let mut intact = BTreeSet::new();
    for entry in fs::read_dir(directory).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        match (0..parts.len()).find(|position| part_name(*position) == name) {
            Some(position) if artifact::has_digest(&path, &parts[position].sha256)? => {
                intact.insert(position);
            }
            Some(_) if is_claimed => {}
            None if name.starts_with('.') || (name == MANIFEST_NAME && is_our_manifest(MANIFEST_NAME)) => {}
            Some(_) | None => {
                let message = format!("`{}` is not a part of this dataset version", path.display());
                return Err(CliError::rejected(message, "choose an empty or new directory"));
            }
        }
    }
    Ok(intact)
}

/// Marks the directory as an unfinished download of this manifest.
fn claim(directory: &Path, manifest: &str) -> std::io::Result<()> {
    let permissions = Permissions::from_mode(0o666);
    let mut file = tempfile::Builder::new()
        .permissions(permissions)
        .tempfile_in(directory)?;
    file.write_all(manifest.as_bytes())?;
    file.persist(directory.join(PENDING_NAME))
        .map_err(|error| error.error)?;
    let finished = directory.join(MANIFEST_NAME);
    if finished.try_exists()? {
        fs::remove_file(finished)?;
    }
    Ok(())
}

/// Has a node write a version of a training set to `destination`. Version 0 is the newest.
pub(crate) async fn export_dataset(
    client: &Client,
    name: &str,
    version: u64,
    destination: v1::ExportOutputRequest,
) -> Result<(), CliError> {
    let request = v1::ExportOutputRequest {
        dataset: name.to_owned(),
        version,
        ..destination
    };
    export(client, request).await
}

/// Has a node write the result of a batch prediction to `destination`.
pub(crate) async fn export_job(
    client: &Client,
    id: &str,
    destination: v1::ExportOutputRequest,
) -> Result<(), CliError> {
    let request = v1::ExportOutputRequest {
        job: id.to_owned(),
        ..destination
    };
    export(client, request).await
}

async fn export(client: &Client, request: v1::ExportOutputRequest) -> Result<(), CliError> {
    crate::residency::warn_about_copy(client, "an export of its data").await;
    let bar = progress::bar(0, "exporting");
    let location = request.location.clone();
    let mut messages = client.registry().export_output(request).await?.into_inner();
    while let Some(message) = messages.message().await? {
        bar.set_length(message.parts_total);
        bar.set_position(message.parts_done);
        if message.complete {
            bar.finish_and_clear();
            print_notice(&outcome(&message, &location));
            return Ok(());
        }
    }
    Err(CliError::unavailable("the export ended early", "repeat it"))
}

/// What an export has done. A node of an earlier release reports no rows and no reason.
fn outcome(last: &v1::ExportOutputProgress, location: &str) -> String {
    if last.repeated {
        return format!(
            "already exported to this table of {location}; nothing was written. To export it again, delete its row in `covey_exports`"
        );
    }
    let details = match (last.rows_written, last.rows_deleted) {
        _ if !last.skipped.is_empty() => format!(": nothing was written, because {}", last.skipped),
        (Some(written), Some(deleted @ 1..)) => format!(": {written} rows written, {deleted} deleted"),
        (Some(written), _) => format!(": {written} rows written"),
        (None, _) => String::new(),
    };
    format!("exported to {location}{details}")
}
