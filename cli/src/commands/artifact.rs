//! Uploads files to the artifact store and downloads them.

use std::fs::{File, Permissions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use covey_cli_core::error::CliError;
use covey_cli_core::progress;
use covey_client::{Client, code_of};
use covey_proto::v1;
use covey_state::Digest;
use covey_state::machine::validation::FILE_PARTS_MAX;
use sha2::{Digest as _, Sha256};
use tokio::time::{Duration, Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;

/// File bytes per message.
const PART_BYTES: usize = 256 << 10;
/// Messages that may be queued between reading the file and sending it.
const QUEUED_PARTS_MAX: usize = 4;
/// The largest file that every release accepts. Larger batch inputs are uploaded in parts of this size.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The delay before repeating an upload that a busy node or a rate limit has rejected.
const BUSY_DELAY: Duration = Duration::from_millis(200);

/// Uploads a local file and returns its manifest.
pub(crate) async fn upload(client: &Client, path: &Path) -> Result<v1::Artifact, CliError> {
    let length = length(path)?;
    upload_range(client, path, 0..length).await
}

/// Uploads a local file of any size in parts and returns their manifests.
pub(crate) async fn upload_parts(client: &Client, path: &Path) -> Result<Vec<v1::Artifact>, CliError> {
    let parts = parts(length(path)?);
    let mut uploaded = Vec::new();
    if parts.len() > FILE_PARTS_MAX {
        let message = format!("`{}` is larger than {FILE_PARTS_MAX} GiB", path.display());
        return Err(CliError::rejected(
            message,
            "split it, and repeat the command for each part",
        ));
    }
    for part in parts {
        uploaded.push(upload_range(client, path, part).await?);
    }
    Ok(uploaded)
}

/// The SHA-256 of each part in which a local file is uploaded.
pub(crate) fn digests(path: &Path) -> Result<Vec<String>, CliError> {
    let read_error = |error: std::io::Error| CliError::file(path, &error);
    let length = length(path)?;
    let mut file = File::open(path).map_err(read_error)?;
    let bar = progress::bar(length, "reading");
    let mut digests = Vec::new();
    for part in parts(length) {
        let mut hasher = Sha256::new();
        let mut remaining = part.end - part.start;
        let mut data = vec![0; PART_BYTES];
        while remaining > 0 {
            let limit = usize::try_from(remaining).unwrap_or(PART_BYTES).min(PART_BYTES);
            let read = file.read(&mut data[..limit]).map_err(read_error)?;
            if read == 0 {
                break;
            }
            hasher.update(&data[..read]);
            remaining -= read as u64;
            bar.inc(read as u64);
        }
        digests.push(Digest::new(hasher.finalize().into()).to_string());
    }
    bar.finish_and_clear();
    Ok(digests)
}

/// Whether a local file has this SHA-256.
pub(crate) fn has_digest(path: &Path, sha256: &str) -> Result<bool, CliError> {
    let mut hasher = Sha256::new();
    let hashed = File::open(path).and_then(|mut file| std::io::copy(&mut file, &mut hasher));
    hashed.map_err(|error| CliError::file(path, &error))?;
    Ok(Digest::new(hasher.finalize().into()).to_string() == sha256)
}

fn length(path: &Path) -> Result<u64, CliError> {
    let metadata = std::fs::metadata(path).map_err(|error| CliError::file(path, &error))?;
    Ok(metadata.len())
}

/// The parts in which a file of this length is uploaded.
fn parts(length: u64) -> Vec<Range<u64>> {
    let count = length.div_ceil(FILE_BYTES_MAX).max(1);
    let starts = (0..count).map(|part| part * FILE_BYTES_MAX);
    starts
        .map(|start| start..(start + FILE_BYTES_MAX).min(length))
        .collect()
}

/// Converts a file name to what the cluster accepts: printable ASCII without spaces.
pub(crate) fn name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let printable = |letter: char| if letter.is_ascii_graphic() { letter } else { '_' };
    name.chars().map(printable).collect()
}

/// Uploads a part of a file. The client cannot repeat a streamed request, so this waits while the node is busy.
async fn upload_range(client: &Client, path: &Path, part: Range<u64>) -> Result<v1::Artifact, CliError> {
    let deadline = Instant::now() + client.timeout();
    loop {
        match upload_once(client, path, part.clone()).await? {
            Err(status) if code_of(&status) == "busy" && Instant::now() + BUSY_DELAY < deadline => {}
            reply => return Ok(reply?),
        }
        // sleep: the node or a rate limit has asked for a delay.
        sleep(BUSY_DELAY).await;
    }
}

/// The node's response to one attempt. Fails if the file cannot be read.
async fn upload_once(
    client: &Client,
    path: &Path,
    part: Range<u64>,
) -> Result<Result<v1::Artifact, tonic::Status>, CliError> {
    let read_error = |error: std::io::Error| CliError::file(path, &error);
    let mut file = File::open(path).map_err(read_error)?;
    file.seek(SeekFrom::Start(part.start)).map_err(read_error)?;
    let mut file = file.take(part.end - part.start);
    let bar = progress::bar(part.end - part.start, "uploading");
    let (parts, receiver) = tokio::sync::mpsc::channel(QUEUED_PARTS_MAX);
    let source = path.to_owned();
    let name = name(path);
    let reader = tokio::task::spawn_blocking(move || -> Result<(), CliError> {
        let mut name = Some(name);
        loop {
            let mut data = vec![0; PART_BYTES];
            let read = file
                .read(&mut data)
                .map_err(|error| CliError::file(&source, &error))?;
            data.truncate(read);
            if read == 0 && name.is_none() {
                return Ok(());
            }
            bar.inc(read as u64);
            let part = v1::UploadArtifactRequest {
                name: name.take().unwrap_or_default(),
                data: data.into(),
            };
            // The node has closed the stream; its response carries the error.
            if parts.blocking_send(part).is_err() {
                return Ok(());
            }
        }
    });
    let request = ReceiverStream::new(receiver);
    let reply = client.registry().upload_artifact(request).await;
    reader
        .await
        .map_err(|error| CliError::rejected(format!("reading stopped: {error}"), "retry the command"))??;
    Ok(reply.map(tonic::Response::into_inner))
}

/// Fails with an explanation if PII columns prevent the caller from downloading a training set or model version.
pub(crate) fn check_pii_access(object: &str, pii_columns: &[String]) -> Result<(), CliError> {
    if pii_columns.is_empty() {
        return Ok(());
    }
    Err(CliError::rejected(
        format!(
            "{object} has personal data that you may not see: {}",
            pii_columns.join(", ")
        ),
        "request a role that can `read` these columns, or build the training set yourself, which leaves them empty",
    ))
}

/// Downloads a stored file to a temporary file, verifies it, and moves it to `to` only when it is complete.
pub(crate) async fn download(client: &Client, artifact: &v1::Artifact, to: &Path) -> Result<(), CliError> {
    download_parts(client, std::slice::from_ref(artifact), to).await
}

/// Like `download`, for a multipart file.
pub(crate) async fn download_parts(
    client: &Client,
    parts: &[v1::Artifact],
    to: &Path,
) -> Result<(), CliError> {
    let write_error = |error: std::io::Error| CliError::file(to, &error);
    let directory = to
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    // Temporary files are private to their owner; a file that the user asked for gets the usual permissions.
    let permissions = Permissions::from_mode(0o666);
    let mut file = tempfile::Builder::new()
        .permissions(permissions)
        .tempfile_in(directory)
        .map_err(write_error)?;
    let bar = progress::bar(parts.iter().map(|part| part.bytes).sum(), "downloading");
    for artifact in parts {
        let request = v1::DownloadArtifactRequest {
            artifact: Some(artifact.clone()),
        };
        let mut received = client.registry().download_artifact(request).await?.into_inner();
        let mut hasher = Sha256::new();
        let mut remaining = usize::try_from(artifact.bytes).unwrap_or(usize::MAX);
        while let Some(mut part) = received.message().await? {
            // The last chunk of a dataset's part file ends with padding.
            part.data.truncate(remaining);
            remaining -= part.data.len();
            hasher.update(&part.data);
            file.write_all(&part.data).map_err(write_error)?;
            bar.inc(part.data.len() as u64);
        }
        let found = Digest::new(hasher.finalize().into()).to_string();
        if found != artifact.sha256 {
            let message = format!(
                "`{}` has SHA-256 {found}, expected {}",
                artifact.name, artifact.sha256
            );
            return Err(CliError::rejected(
                message,
                "retry with another --endpoint; nothing was written",
            ));
        }
    }
    bar.finish_and_clear();
    file.persist(to).map_err(|error| write_error(error.error))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_file_is_split_into_full_parts_and_a_remainder() {
        let bounds = |length| -> Vec<(u64, u64)> {
            let parts = parts(length).into_iter();
            parts.map(|part| (part.start, part.end)).collect()
        };
        assert_eq!(bounds(0), [(0, 0)]);
        assert_eq!(bounds(FILE_BYTES_MAX), [(0, FILE_BYTES_MAX)]);
        let long = FILE_BYTES_MAX + 5;
        assert_eq!(bounds(long), [(0, FILE_BYTES_MAX), (FILE_BYTES_MAX, long)]);
    }

    #[test]
    fn part_has_its_content_digest_and_a_sanitized_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("Mai 2026 für Köln.parquet");
        std::fs::write(&path, b"rows").unwrap();
        assert_eq!(digests(&path).unwrap(), [Digest::of(b"rows").to_string()]);
        assert_eq!(name(&path), "Mai_2026_f_r_K_ln.parquet");
    }
}
