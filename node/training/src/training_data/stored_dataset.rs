//! Reads a training set's file. A node fetches only the footer and the row groups that it reads.

use std::collections::BTreeMap;
use std::ops::Range;

use covey_datasets::frames::DatasetFile;
use covey_ml::Frame;
use covey_runtime::artifacts::LocalArtifact;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;

/// The end of a file that is fetched before it is opened. The rest of a longer footer is fetched as it is read.
const FOOTER_BYTES: u64 = 1 << 20;

/// An open training set. Clones share the parsed footer.
#[derive(Clone)]
pub(crate) struct StoredDataset {
    artifact: LocalArtifact,
    file: DatasetFile<LocalArtifact>,
}

impl StoredDataset {
    /// Reads the footer.
    pub(crate) async fn open(context: &Context, dataset: &DatasetManifest) -> Result<Self, Failure> {
        let artifact = context
            .artifacts
            .of(&dataset.spec.name)
            .open_lazy(std::slice::from_ref(&dataset.artifact))?;
        let end = dataset.artifact.bytes;
        artifact.fetch(end.saturating_sub(FOOTER_BYTES)..end).await?;
        let opened = artifact.clone();
        let file = context.compute.run(move || DatasetFile::open(opened)).await?;
        file.check_rows(dataset.partitions.iter().sum())?;
        Ok(Self { artifact, file })
    }

    /// Reads and fetches only this column.
    pub(crate) fn only(self, column: &str) -> Self {
        Self {
            artifact: self.artifact,
            file: self.file.only(column),
        }
    }

    /// Also reads these vectors, each as one column per component.
    pub(crate) fn with_vectors(self, vectors: BTreeMap<String, u16>) -> Self {
        Self {
            artifact: self.artifact,
            file: self.file.with_vectors(vectors),
        }
    }

    /// The file's metadata.
    pub(crate) fn file(&self) -> &DatasetFile<LocalArtifact> {
        &self.file
    }

    /// Fetches these rows to this node. Unlike [`Self::read`], it is concurrent, and reports an outage as a transient error.
    pub(crate) async fn fetch(&self, rows: Range<u64>) -> Result<(), Failure> {
        for bytes in self.file.byte_ranges(&rows) {
            self.artifact.fetch(bytes).await?;
        }
        Ok(())
    }

    /// Decodes rows. Blocks.
    pub(crate) fn read(&self, rows: Range<u64>) -> Result<Frame, Failure> {
        self.file.clone().partition(rows)
    }
}
