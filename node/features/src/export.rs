//! Writes the parts of a training set or batch prediction result to a directory or bucket. `table` writes its rows to a database.
//!
//! Invariants: files that this export did not write are never replaced, each file appears atomically, and the manifest is written
//! last. Repeating an export completes it, and repairs files that are missing or have the wrong size.

mod columns;
mod ledger;
mod rows;
mod stream;
mod table;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use bytes::Bytes;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::{Address, Bucket, BucketConnections, StorageLocation};
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::registry::Artifact;
use covey_state::registry::output_files::{MANIFEST_NAME, OutputId, Part, part_name};
use covey_state::{Command, Timestamp};
use futures::stream::{BoxStream, StreamExt as _};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// The file that claims a location for one output. It holds the output's SHA-256.
const CLAIM_NAME: &str = "_covey_export";
/// The number of bytes of a claim that are compared.
const CLAIM_BYTES_MAX: u64 = 128;

/// A progress message, or the error that ended the export.
pub type Progress = Result<v1::ExportOutputProgress, Failure>;

/// An output that the caller may read.
pub struct Export {
    /// Its owner.
    pub id: OutputId,
    /// When its owner was created.
    pub created_at: Timestamp,
    /// The file that holds all parts.
    pub artifact: Artifact,
    /// The parts; at least one.
    pub parts: Vec<Part>,
    /// The chunks of the artifact.
    pub content: BoxStream<'static, Result<Bytes, Failure>>,
}

impl Export {
    /// Checks and records the location, and starts writing. Dropping the receiver stops the export after the current part.
    pub async fn start(
        self,
        ctx: &Context,
        caller: &Caller,
        location: &str,
    ) -> Result<mpsc::Receiver<Progress>, Failure> {
        ctx.groups.require_inside(self.id.name())?;
        let location = allowed(ctx, location)?;
        let shown = location.to_string();
        let claim = self.artifact.digest.to_string();
        let connections = ctx.config.connections.clone();
        let open =
            covey_runtime::blocking::spawn(move || Target::open(location, connections.buckets(), &claim));
        let target = open
            .await
            .map_err(|error| Failure::internal("opening the location", error))??;
        let group = ctx.groups.group_of_name(self.id.name());
        let command = Command::Lifecycle(LifecycleCommand::RecordExport(self.id.clone(), shown));
        ctx.groups.propose_unique(caller, group, command).await?;
        let (sender, receiver) = mpsc::channel(1);
        let runtime = Handle::current();
        tokio::task::spawn_blocking(move || {
            if let Err(failure) = self.write(&target, &runtime, &sender) {
                // An error means that the caller has closed the stream.
                let _ = sender.blocking_send(Err(failure));
            }
        });
        Ok(receiver)
    }

    fn write(
        mut self,
        target: &Target,
        runtime: &Handle,
        progress: &mpsc::Sender<Progress>,
    ) -> Result<(), Failure> {
        let failed = |error: io::Error| target.error(&error);
        let report = |parts_done: usize, complete| v1::ExportOutputProgress {
            parts_done: parts_done as u64,
            parts_total: self.parts.len() as u64,
            complete,
            ..Default::default()
        };
        let claim = self.artifact.digest.to_string();
        let parts: Vec<v1::OutputPart> = self.parts.iter().cloned().map(Into::into).collect();
        let manifest = covey_proto::convert::output::manifest(&claim, &parts);
        let sizes = parts
            .iter()
            .enumerate()
            .map(|(position, part)| (part_name(position), part.bytes));
        let files: Vec<(String, u64)> = sizes
            .chain([(MANIFEST_NAME.to_owned(), manifest.len() as u64)])
            .collect();
        let mut last = report(self.parts.len(), true);
        if target.has_all(&files).map_err(failed)? {
            last.rows_written = Some(0);
            last.skipped = format!("`{}` already has all files of this output", target.shown);
        } else {
            last.rows_written = Some(self.parts.iter().map(|it| it.rows).sum());
            target.remove(MANIFEST_NAME).map_err(failed)?;
            target.put(CLAIM_NAME, |file| {
                file.write_all(claim.as_bytes()).map_err(failed)
            })?;
            for (position, part) in self.parts.iter().enumerate() {
                // A caller that reads slowly misses progress messages instead of delaying the export.
                let _ = progress.try_send(Ok(report(position, false)));
                if progress.is_closed() {
                    return Ok(());
                }
                target.put(&part_name(position), |file| {
                    let mut remaining = usize::try_from(part.bytes).unwrap_or(usize::MAX);
                    for _ in 0..part.chunks {
                        let truncated = || Failure::internal("exporting", "a part exceeds its artifact");
                        let mut chunk = runtime.block_on(self.content.next()).ok_or_else(truncated)??;
                        chunk.truncate(remaining);
                        remaining -= chunk.len();
                        file.write_all(&chunk).map_err(failed)?;
                    }
                    Ok(())
                })?;
            }
            target.put(MANIFEST_NAME, |file| {
                file.write_all(manifest.as_bytes()).map_err(failed)
            })?;
        }
        let _ = progress.blocking_send(Ok(last));
        Ok(())
    }
}

/// Parses a location, and checks it against the node's allowlist.
fn allowed(ctx: &Context, text: &str) -> Result<StorageLocation, Failure> {
    match text.parse::<Address>() {
        Ok(Address::Directory(location)) => {
            check_allowed(ctx, &Address::Directory(location.clone()), text)?;
            Ok(location)
        }
        Ok(Address::Database(_)) => Err(Failure::invalid("table", "it is required for a database")),
        Ok(Address::Topic(_) | Address::Http(_)) | Err(_) => {
            let reason = "it must be /path, s3://bucket/path, gs://bucket/path or abfss://container@account.dfs.core.windows.net/path, without `..` or credentials";
            Err(Failure::invalid("location", reason))
        }
    }
}

fn check_allowed(ctx: &Context, address: &Address, text: &str) -> Result<(), Failure> {
    if ctx
        .config
        .allowed_exports
        .iter()
        .any(|root| address.is_within(root))
    {
        return Ok(());
    }
    let node = ctx.groups.node();
    let reason = format!(
        "node {node} may not write to `{text}`; start every node with --allow-export for this location"
    );
    Err(Failure::Denied { reason })
}

/// A location that is empty or claimed by the same output. All methods block.
struct Target {
    shown: String,
    storage: Storage,
}

enum Storage {
    Directory(PathBuf),
    Bucket(Bucket, String),
}

impl Target {
    fn open(
        location: StorageLocation,
        connections: &BucketConnections,
        claim: &str,
    ) -> Result<Self, Failure> {
        let shown = location.to_string();
        let storage = match location {
            StorageLocation::Local(path) => Storage::Directory(path),
            StorageLocation::Bucket { name, prefix } => {
                let bucket = Bucket::open(&name, &prefix, Some(connections))
                    .map_err(|error| Failure::invalid("location", error.to_string()))?;
                Storage::Bucket(bucket, prefix)
            }
        };
        let target = Self { shown, storage };
        if target.is_available(claim).map_err(|error| target.error(&error))? {
            return Ok(target);
        }
        let reason = format!(
            "`{}` contains other files; choose an empty or new location",
            target.shown
        );
        Err(Failure::invalid("location", reason))
    }

    fn is_available(&self, claim: &str) -> io::Result<bool> {
        let mut found = Vec::new();
        match (&self.storage, self.exists(CLAIM_NAME)?) {
            (Storage::Directory(path), true) => File::open(path.join(CLAIM_NAME))?
                .take(CLAIM_BYTES_MAX)
                .read_to_end(&mut found)?,
            (Storage::Bucket(bucket, prefix), true) => bucket
                .read(&key(prefix, CLAIM_NAME))?
                .take(CLAIM_BYTES_MAX)
                .read_to_end(&mut found)?,
            (Storage::Directory(path), false) => {
                return Ok(!path.try_exists()? || fs::read_dir(path)?.next().is_none());
            }
            (Storage::Bucket(bucket, prefix), false) => return Ok(bucket.list_objects(prefix)?.is_empty()),
        };
        Ok(found == claim.as_bytes())
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        match &self.storage {
            Storage::Directory(path) => path.join(name).try_exists(),
            Storage::Bucket(bucket, prefix) => bucket.exists(&key(prefix, name)),
        }
    }

    /// Whether each file exists with its size in bytes.
    fn has_all(&self, files: &[(String, u64)]) -> io::Result<bool> {
        match &self.storage {
            Storage::Directory(path) => Ok(files
                .iter()
                .all(|(name, bytes)| fs::metadata(path.join(name)).is_ok_and(|found| found.len() == *bytes))),
            Storage::Bucket(bucket, prefix) => {
                let found: BTreeMap<String, u64> = bucket
                    .list_objects(prefix)?
                    .into_iter()
                    .map(|(key, bytes, _)| (key, bytes))
                    .collect();
                Ok(files
                    .iter()
                    .all(|(name, bytes)| found.get(&key(prefix, name)) == Some(bytes)))
            }
        }
    }

    /// Deletes a file, if it exists.
    fn remove(&self, name: &str) -> io::Result<()> {
        if !self.exists(name)? {
            return Ok(());
        }
        match &self.storage {
            Storage::Directory(path) => fs::remove_file(path.join(name)),
            Storage::Bucket(bucket, prefix) => bucket.remove(&key(prefix, name)),
        }
    }

    /// Writes a file atomically and durably.
    fn put(
        &self,
        name: &str,
        fill: impl FnOnce(&mut dyn Write) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let failed = |error: io::Error| self.error(&error);
        match &self.storage {
            Storage::Directory(path) => {
                fs::create_dir_all(path).map_err(failed)?;
                // Temporary files are private by default, but other users' programs read an export.
                let permissions = Permissions::from_mode(0o666);
                let mut file = tempfile::Builder::new()
                    .permissions(permissions)
                    .tempfile_in(path)
                    .map_err(failed)?;
                fill(&mut file)?;
                file.as_file().sync_all().map_err(failed)?;
                file.persist(path.join(name))
                    .map_err(|error| failed(error.error))?;
                File::open(path)
                    .and_then(|directory| directory.sync_all())
                    .map_err(failed)
            }
            Storage::Bucket(bucket, prefix) => {
                let mut object = bucket.create(&key(prefix, name)).map_err(failed)?;
                fill(&mut object)?;
                object.finish().map_err(failed)
            }
        }
    }

    fn error(&self, error: &io::Error) -> Failure {
        let reason = format!(
            "`{}` cannot be written: {error}; fix this and repeat the export",
            self.shown
        );
        Failure::invalid("location", reason)
    }
}

fn key(prefix: &str, name: &str) -> String {
    if prefix.is_empty() { name.to_owned() } else { format!("{prefix}/{name}") }
}
