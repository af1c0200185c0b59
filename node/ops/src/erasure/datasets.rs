//! Erases or rewrites the training set versions that hold an entity, and reports those that may.

use std::collections::BTreeMap;

use covey_datasets::dataset;
use covey_proto::v1;
use covey_runtime::error::{Failure, chain};
use covey_state::access::ObjectKind;
use covey_state::governance::erasure::Erasure;
use covey_state::jobs::dataset::DatasetManifest;

use super::concurrency::{concurrently, in_order, versions_at_once};
use super::contents::{self, Contents};
use super::report::title;
use super::{Finding, Report, Run, rewrite};

/// The maximum number of passes over the versions. Each but the first searches those that erasures have added since the one before.
const PASSES_MAX: usize = 8;

/// Whether the examples of each training set version include one of the entities.
pub(super) type DatasetFindings = BTreeMap<(String, u64), Finding>;

/// What happens to a version.
enum Change {
    None,
    Erase,
    Rewrite(Contents),
}

/// Erases or rewrites the versions that hold one of the entities, unless `findings` has them. Adds the findings from before these changes.
pub(super) async fn erase(
    run: &Run<'_>,
    findings: &mut DatasetFindings,
    report: &mut Report,
) -> Result<(), Failure> {
    for pass in 0..PASSES_MAX {
        // A concurrent erasure of other entities may have copied these entities' rows to a new version.
        let mut manifests = dataset::list(run.ctx, run.caller, "").await?;
        manifests.retain(|it| {
            (pass == 0 || it.rewritten.is_some())
                && !findings.contains_key(&(it.spec.name.clone(), it.version))
        });
        if manifests.is_empty() {
            return Ok(());
        }
        let mut to_rewrite: BTreeMap<String, Vec<(DatasetManifest, Contents)>> = BTreeMap::new();
        let mut to_erase = Vec::new();
        let searches = manifests.iter().map(|it| search(run, it)).collect();
        let searched = in_order(searches, versions_at_once(manifests.iter())).await;
        for (manifest, searched) in manifests.into_iter().zip(searched) {
            if pass > 0
                && run.options.rewrite_datasets
                && let Some(rewrite) = manifest.rewritten
            {
                let added = v1::RewrittenDataset {
                    dataset: manifest.spec.name.clone(),
                    from_version: rewrite.from,
                    version: manifest.version,
                    removed_rows: rewrite.removed_rows,
                };
                report.record_rewrite(run, added);
            }
            let (finding, change) = decide(run, &manifest, searched, report);
            let name = manifest.spec.name.clone();
            findings.insert((name.clone(), manifest.version), finding);
            match change {
                Change::None => {}
                Change::Erase => to_erase.push(manifest),
                Change::Rewrite(contents) => to_rewrite.entry(name).or_default().push((manifest, contents)),
            }
        }
        let shared = &*report;
        concurrently(to_erase.iter().map(|it| erase_version(run, it, shared)).collect()).await?;
        for (name, versions) in to_rewrite {
            let newest = findings
                .range((name.clone(), 0)..=(name.clone(), u64::MAX))
                .next_back();
            let newest = newest.map_or(0, |((_, version), _)| *version);
            rewrite::replace(run, &name, newest, versions, report).await?;
        }
    }
    Err(Failure::unavailable(
        "a stable list of training sets, which other erasures keep rewriting",
    ))
}

/// Adds a version that is not erased to the report.
pub(super) fn leave(run: &Run<'_>, manifest: &DatasetManifest, reason: &str, report: &mut Report) {
    report
        .left
        .add(run, (ObjectKind::Dataset, &manifest.spec.name), |name| {
            format!("training set `{}`, which {reason}", title(name, manifest.version))
        });
}

/// Returns `None` for a version that was erased earlier.
async fn search(run: &Run<'_>, manifest: &DatasetManifest) -> Option<Result<Contents, Failure>> {
    if manifest.erased_at.is_some() {
        return None;
    }
    // The future is large, and most versions are erased.
    Some(Box::pin(contents::search(run, manifest)).await)
}

/// Decides about a version from its [`search`], and reports one that stays although it may hold the entities.
fn decide(
    run: &Run<'_>,
    manifest: &DatasetManifest,
    searched: Option<Result<Contents, Failure>>,
    report: &mut Report,
) -> (Finding, Change) {
    let contents = match searched {
        None if contents::may_hold(run, manifest) => return (Finding::ErasedEarlier, Change::None),
        None => return (Finding::Absent, Change::None),
        Some(Err(failure)) => {
            let reason = format!("cannot be read: {}", chain(&failure));
            leave(run, manifest, &reason, report);
            return (Finding::Possible, Change::None);
        }
        Some(Ok(contents)) => contents,
    };
    let finding = contents.finding();
    if finding != Finding::Present && contents.spine.count == 0 {
        if let Some(doubt) = &contents.doubt {
            leave(run, manifest, &format!("may hold them: {doubt}"), report);
        }
        return (finding, Change::None);
    }
    if run.options.rewrite_datasets && !contents.is_inseparable && contents.examples.count < manifest.rows {
        return (finding, Change::Rewrite(contents));
    }
    (finding, Change::Erase)
}

async fn erase_version(run: &Run<'_>, manifest: &DatasetManifest, report: &Report) -> Result<(), Failure> {
    let name = manifest.spec.name.as_str();
    let version = manifest.version;
    let erasure = Erasure::Dataset {
        name: name.to_owned(),
        version,
    };
    let group = run.ctx.groups.group_of_name(name);
    report
        .propose(run, group, (ObjectKind::Dataset, name), erasure)
        .await?;
    report.record_version(run, "training set", name, version, manifest.rows);
    Ok(())
}
