//! Replaces training set versions with new ones that lack the entities' rows.
//!
//! Invariants: one command registers a new version and erases its original, so a failure leaves both or neither done; the newest
//! version always derives from the one that was the newest before.

use covey_datasets::dataset::{self, Removal, row_search};
use covey_proto::v1;
use covey_runtime::error::{Failure, chain};
use covey_state::access::ObjectKind;
use covey_state::governance::erasure::{Erasure, REWRITES_MAX};
use covey_state::jobs::dataset::{DatasetManifest, Rewrite, Spine};

use super::concurrency::{in_order, versions_at_once};
use super::contents::{Contents, Rows};
use super::{Report, Run, datasets};

/// A command is sent once its manifests list this many chunks, which keeps it far below the size limit of an entry.
const CHUNKS_PER_COMMAND: usize = 16_384;

/// A version that is stored, but not registered.
struct Successor {
    manifest: DatasetManifest,
    rewrite: Rewrite,
    /// The rows that its uploaded spine has lost.
    spine_rows: u64,
}

/// Replaces versions of the training set `name`, which are in ascending order. `newest` is the number of its newest version.
pub(super) async fn replace(
    run: &Run<'_>,
    name: &str,
    newest: u64,
    versions: Vec<(DatasetManifest, Contents)>,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut batch = Vec::new();
    let mut chunks = 0;
    let (originals, contents): (Vec<_>, Vec<_>) = versions.into_iter().unzip();
    let writes = originals.iter().zip(contents);
    let writes = writes.map(|(original, contents)| Box::pin(write(run, original, contents)));
    let written = in_order(writes.collect(), versions_at_once(originals.iter())).await;
    // The newest comes first, so that a later command copies a version without the entities.
    for (index, (original, written)) in originals.iter().zip(written).enumerate().rev() {
        match written {
            Ok(successor) => {
                chunks += chunk_count(&successor.manifest);
                batch.push(successor);
            }
            Err(failure) => {
                let reason = format!(
                    "holds them and could not be rewritten: {}; repeat the erasure, with or without rewriting",
                    chain(&failure)
                );
                datasets::leave(run, original, &reason, report);
                report.failed_rewrites += 1;
            }
        }
        let is_due = index == 0 || batch.len() == REWRITES_MAX || chunks >= CHUNKS_PER_COMMAND;
        if is_due && !batch.is_empty() {
            batch.reverse();
            register(run, name, newest, std::mem::take(&mut batch), report).await?;
            chunks = 0;
        }
    }
    Ok(())
}

/// Stores the files of a version without the entities' rows, unless this is a dry run.
async fn write(run: &Run<'_>, original: &DatasetManifest, contents: Contents) -> Result<Successor, Failure> {
    let rewrite = Rewrite {
        from: original.version,
        removed_rows: contents.examples.count,
    };
    let spine_rows = contents.spine.count;
    let mask = |rows: Rows| (rows.count > 0).then(|| row_search::mask(rows.filters));
    let removal = Removal {
        examples: mask(contents.examples),
        spine: mask(contents.spine),
    };
    let manifest = if run.options.dry_run {
        original.clone()
    } else {
        dataset::without_rows(run.ctx, run.caller, original, removal).await?
    };
    Ok(Successor {
        manifest,
        rewrite,
        spine_rows,
    })
}

/// Registers new versions, which are in ascending order of their originals, and erases those.
async fn register(
    run: &Run<'_>,
    name: &str,
    newest: u64,
    successors: Vec<Successor>,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut versions = Vec::new();
    let mut changes = Vec::new();
    for successor in successors {
        versions.push(successor.manifest);
        changes.push((successor.rewrite, successor.spine_rows));
    }
    let erasure = Erasure::Rewrite {
        name: name.to_owned(),
        versions,
    };
    let group = run.ctx.groups.group_of_name(name);
    report
        .propose(run, group, (ObjectKind::Dataset, name), erasure)
        .await?;
    let mut added = Vec::new();
    for (rewrite, spine_rows) in changes {
        report.record_version(run, "training set rows", name, rewrite.from, rewrite.removed_rows);
        report.record_version(run, "uploaded spine rows", name, rewrite.from, spine_rows);
        added.push((rewrite.from, rewrite.removed_rows));
    }
    // Otherwise the next pass over the training sets reports the new versions, with their numbers.
    if run.options.dry_run {
        if added.last().is_some_and(|(from, _)| *from != newest) {
            added.push((newest, 0));
        }
        for (from_version, removed_rows) in added {
            let planned = v1::RewrittenDataset {
                dataset: name.to_owned(),
                from_version,
                version: 0,
                removed_rows,
            };
            report.record_rewrite(run, planned);
        }
    }
    Ok(())
}

fn chunk_count(manifest: &DatasetManifest) -> usize {
    let spine = match &manifest.spec.spine {
        Spine::File { artifact, .. } => artifact.chunks.len(),
        Spine::View { .. } | Spine::Served { .. } | Spine::Grid(_) => 0,
    };
    manifest.artifact.chunks.len() + spine
}
