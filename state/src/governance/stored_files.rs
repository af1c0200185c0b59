//! The artifacts that a record references.
//!
//! Invariant: every kind of record is in the match below, so that a backup omits no file that a record needs.

use crate::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use crate::jobs::job::{Job, JobSpec};
use crate::record::Record;
use crate::registry::Artifact;

impl Record {
    /// The files that the record references. Formatted manually as a table.
    #[rustfmt::skip]
    pub fn files(&self) -> Vec<&Artifact> {
        match self {
            Self::ModelVersion(version) => version.spec.artifacts.iter().collect(),
            Self::Dataset(manifest) => dataset_files(manifest),
            Self::Job(job) => job_files(job),
            Self::RunFile(file) => vec![&file.content],
            Self::Marker | Self::Number(_) | Self::Time(_) | Self::Request(_)
            | Self::Cluster(_) | Self::Node(_) | Self::Placement(_) | Self::Entity(_)
            | Self::View(_) | Self::Service(_) | Self::Deployment(_) | Self::Monitor(_)
            | Self::Pipeline(_) | Self::Namespace(_) | Self::Shard(_) | Self::SlotTable(_)
            | Self::Project(_) | Self::Share(_) | Self::Usage(_)
            | Self::DeadLetter(_) | Self::LetterCounts(_) | Self::Receipt(_) | Self::Model(_)
            | Self::AliasMove(_) | Self::DriftWindow(_) | Self::DriftReport(_) | Self::Alert(_)
            | Self::Prediction(_) | Self::Outcome(_) | Self::PipelineRun(_) | Self::Row(_)
            | Self::Tile(_) | Self::DriftSummary(_) | Self::DriftFlush(_) | Self::Plain(_)
            | Self::Clock(_) | Self::CachedResponse(_) | Self::Producer(_) | Self::Event(_)
            | Self::Replacement(_) | Self::Served(_) | Self::EarlyLabel(_) | Self::LogChanges(_)
            | Self::Role(_) | Self::RoleBinding(_) | Self::Token(_) | Self::AccessSettings(_)
            | Self::Audit(_) | Self::AuditBounds(_) | Self::AuditCount(_) | Self::Text(_)
            | Self::Step(_) | Self::Experiment(_) | Self::Run(_) | Self::Point(_)
            | Self::DatasetInput(_) | Self::AlertRule(_) | Self::Source(_) | Self::SourceMark(_)
            | Self::Revision(_) | Self::Backfill(_) | Self::Block(_) | Self::Omissions(_)
            | Self::SuppressionList(_) | Self::Suppression(_) | Self::Outbox(_) | Self::LogTime(_) | Self::Derivation(_)
            | Self::PairSet(_) | Self::ScorePair(_) | Self::Provenance(_) | Self::Notes(_) | Self::Skipped(_)
            | Self::Erasure(_) => Vec::new(),
        }
    }
}

const fn spine_file(spec: &DatasetSpec) -> Option<&Artifact> {
    match &spec.spine {
        Spine::File { artifact, .. } => Some(artifact),
        Spine::View { .. } | Spine::Served { .. } | Spine::Grid(_) => None,
    }
}

pub(crate) fn dataset_files(manifest: &DatasetManifest) -> Vec<&Artifact> {
    let spine = spine_file(&manifest.spec);
    std::iter::once(&manifest.artifact).chain(spine).collect()
}

pub(crate) fn job_inputs(spec: &JobSpec) -> Vec<&Artifact> {
    let spine = spec.build.as_ref().and_then(|build| spine_file(&build.spec));
    let rows = spec.batch.iter().flat_map(|batch| &batch.file);
    rows.chain(spine).collect()
}

fn job_files(job: &Job) -> Vec<&Artifact> {
    // After a build, only its version needs the spine, so that deleting or erasing the version releases it.
    if job.spec.build.is_some() && job.state.is_final() {
        return Vec::new();
    }
    let input = job_inputs(&job.spec).into_iter();
    input.chain(&job.output).collect()
}
