//! Downloads and exports the part files of training sets and batch prediction results.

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
use covey_state::output_files::{MANIFEST_NAME, part_name};

use super::artifact;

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
    match exports.is_empty() {
        true => card,
        false => card.with("exports", exports.to_vec()),
    }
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
    check_directory(directory, &parts)?;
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
        if !to.exists() {
            artifact::download(client, &part, &to).await?;
        }
    }
    let permissions = Permissions::from_mode(0o666);
    let mut manifest = tempfile::Builder::new()
        .permissions(permissions)
        .tempfile_in(directory)
        .map_err(write_error)?;
    manifest
        .write_all(output::manifest(&file.sha256, &parts).as_bytes())
        .map_err(write_error)?;
    manifest
        .persist(directory.join(MANIFEST_NAME))
        .map_err(|error| write_error(error.error))?;
    print_notice(&format!("{} rows in {}", dataset.rows, directory.display()));
    Ok(())
}

/// Rejects a directory with any visible file other than these parts, because readers would take it for more rows.
fn check_directory(directory: &Path, parts: &[v1::OutputPart]) -> Result<(), CliError> {
    let read_error = |error: std::io::Error| CliError::file(directory, &error);
    for entry in fs::read_dir(directory).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || name == MANIFEST_NAME {
            continue;
        }
        let is_ours = match (0..parts.len()).find(|position| part_name(*position) == name) {
            Some(position) => artifact::has_digest(&path, &parts[position].sha256)?,
            None => false,
        };
        if !is_ours {
            let message = format!("`{}` is not a part of this dataset version", path.display());
            return Err(CliError::rejected(message, "choose an empty or new directory"));
        }
    }
    Ok(())
}

/// Has a node write a version of a training set to `location`. Version 0 is the newest.
pub(crate) async fn export_dataset(
    client: &Client,
    name: &str,
    version: u64,
    location: &str,
) -> Result<(), CliError> {
    let request = v1::ExportOutputRequest {
        dataset: name.to_owned(),
        version,
        location: location.to_owned(),
        ..Default::default()
    };
    export(client, request).await
}

/// Has a node write the result of a batch prediction to `location`.
pub(crate) async fn export_job(client: &Client, id: &str, location: &str) -> Result<(), CliError> {
    let request = v1::ExportOutputRequest {
        job: id.to_owned(),
        location: location.to_owned(),
        ..Default::default()
    };
    export(client, request).await
}

async fn export(client: &Client, request: v1::ExportOutputRequest) -> Result<(), CliError> {
    let (bar, location) = (progress::bar(0, "exporting"), request.location.clone());
    let mut messages = client.registry().export_output(request).await?.into_inner();
    while let Some(message) = messages.message().await? {
        bar.set_length(message.parts_total);
        bar.set_position(message.parts_done);
        if message.complete {
            bar.finish_and_clear();
            print_notice(&format!("exported to {location}"));
            return Ok(());
        }
    }
    Err(CliError::unavailable("the export ended early", "repeat it"))
}
