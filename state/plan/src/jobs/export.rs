//! Records where training sets and batch prediction results are exported, so that an erasure can name those copies.
//!
//! Invariant: a location is recorded before anything is written to it, and never after the output was erased.

use covey_state::id::Timestamp;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::Job;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_text, ensure};
use covey_state::registry::output_files::{EXPORTS_MAX, OutputFiles, OutputId};

use crate::draft::{Draft, PlanResult};

/// Adds a location to an output's exports, unless it is listed already.
pub(crate) fn record(draft: &mut Draft<'_>, output: &OutputId, location: &str) -> PlanResult {
    check_text("location", location)?;
    let key = output.key();
    match output {
        OutputId::Dataset(name, version) => {
            let mut manifest: DatasetManifest =
                draft.require(&key, "dataset", &format!("{name} version {version}"))?;
            add(&mut manifest.files, manifest.erased_at, location)?;
            draft.put(key, manifest);
        }
        OutputId::Job(id) => {
            let mut job: Job = draft.require(&key, "job", id)?;
            add(&mut job.files, job.erased_at, location)?;
            draft.put(key, job);
        }
    }
    Ok(CommandOutput::Done)
}

fn add(files: &mut OutputFiles, erased_at: Option<Timestamp>, location: &str) -> Result<(), Rejection> {
    ensure(erased_at.is_none(), "output", || {
        "it is erased, because it held an entity that was erased".to_owned()
    })?;
    if !files.exports.iter().any(|known| known == location) {
        check_limit(files.exports.len() + 1, EXPORTS_MAX, "export locations")?;
        files.exports.push(location.to_owned());
    }
    Ok(())
}
