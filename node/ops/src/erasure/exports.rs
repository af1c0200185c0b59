//! Reports the exported copies of training sets and batch predictions, which the cluster cannot erase.

use std::collections::BTreeSet;

use covey_datasets::dataset;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::{Key, Record};

use super::datasets::DatasetFindings;
use super::report::title;
use super::{Finding, Report, Run};

/// Reports the exports of the affected training sets and jobs. Call this after erasing them, when no export of them can start.
pub(super) async fn report(
    run: &Run<'_>,
    sets: &DatasetFindings,
    jobs: &BTreeSet<String>,
    report: &mut Report,
) -> Result<(), Failure> {
    for manifest in dataset::list(run.ctx, run.caller, "").await? {
        let name = &manifest.spec.name;
        let version = manifest.version;
        if sets
            .get(&(name.clone(), version))
            .is_some_and(|finding| *finding != Finding::Absent)
        {
            for location in &manifest.files.exports {
                report.left.add(run, (ObjectKind::Dataset, name), |name| {
                    describe(location, &format!("training set `{}`", title(name, version)))
                });
            }
        }
    }
    for (_, record) in run.ctx.groups.list(run.caller, Key::Job(String::new())).await? {
        if let Record::Job(job) = record
            && jobs.contains(&job.id)
        {
            for location in &job.files.exports {
                report.left.add(run, (ObjectKind::Job, &job.id), |id| {
                    describe(location, &format!("batch prediction `{id}`"))
                });
            }
        }
    }
    Ok(())
}

fn describe(location: &str, output: &str) -> String {
    format!("`{location}`, an export of {output}, which may hold them: delete it there")
}
