//! Erases or rewrites the training set versions that hold an entity, and reports those that may.

use std::collections::BTreeMap;

use covey_datasets::dataset;
use covey_proto::v1;
use covey_runtime::error::{Failure, chain};
use covey_state::access::ObjectKind;
use covey_state::governance::erasure::Erasure;
use covey_state::jobs::dataset::DatasetManifest;

use super::contents::{self, Contents};
use super::report::title;
use super::{Finding, Report, Run, rewrite};

/// The maximum number of passes over the versions. Each but the first searches those that erasures have added since the one before.
const PASSES_MAX: usize = 8;

/// Whether the examples of each training set version include one of the entities.
pub(super) type DatasetFindings = BTreeMap<(String, u64), Finding>;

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
        for manifest in manifests {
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
            let (finding, contents) = erase_version(run, &manifest, report).await?;
            let name = manifest.spec.name.clone();
            findings.insert((name.clone(), manifest.version), finding);
            if let Some(contents) = contents {
                to_rewrite.entry(name).or_default().push((manifest, contents));
            }
        }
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

/// Searches a version, and erases it if it holds the entities. If it is to be rewritten instead, returns its contents.
async fn erase_version(
    run: &Run<'_>,
    manifest: &DatasetManifest,
    report: &mut Report,
) -> Result<(Finding, Option<Contents>), Failure> {
    if manifest.erased_at.is_some() {
        return Ok(if contents::may_hold(run, manifest) {
            (Finding::ErasedEarlier, None)
        } else {
            (Finding::Absent, None)
        });
    }
    let contents = match contents::search(run, manifest).await {
        Ok(contents) => contents,
        Err(failure) => {
            leave(
                run,
                manifest,
                &format!("cannot be read: {}", chain(&failure)),
                report,
            );
            return Ok((Finding::Possible, None));
        }
    };
    let finding = contents.finding();
    if finding != Finding::Present && contents.spine.count == 0 {
        if let Some(doubt) = &contents.doubt {
            leave(run, manifest, &format!("may hold them: {doubt}"), report);
        }
        return Ok((finding, None));
    }
    if run.options.rewrite_datasets && !contents.is_inseparable && contents.examples.count < manifest.rows {
        return Ok((finding, Some(contents)));
    }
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
    Ok((finding, None))
}
