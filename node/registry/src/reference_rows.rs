//! Reads the uploaded rows from which an imported model's drift reference is built.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use covey_datasets::frames::DatasetFile;
use covey_files::EVENT_TIME;
use covey_ml::{Column, Frame};
use covey_runtime::error::Failure;
use covey_state::DataType;
use covey_state::registry::{VersionSpec, component};

use crate::model_table::{ModelTable, Selection};

/// A file with a version's inputs, and optionally their event times.
pub(crate) struct ReferenceRows {
    table: ModelTable,
    /// The same file, which splits vectors into their components as training does.
    dataset: DatasetFile<Bytes>,
    spec: VersionSpec,
}

impl ReferenceRows {
    /// Opens the file with this name and content.
    pub(crate) fn open(name: &str, bytes: Bytes, spec: &VersionSpec) -> Result<Self, Failure> {
        let unreadable = || invalid(format!("`{name}` is not a Parquet file"));
        let dataset = DatasetFile::open(bytes.clone()).map_err(|_| unreadable())?;
        Ok(Self {
            table: ModelTable::open(bytes).map_err(|_| unreadable())?,
            dataset: dataset.with_vectors(component::vectors_of(&spec.signature)),
            spec: spec.clone(),
        })
    }

    /// The memory that the rows will need.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.dataset.memory_bytes()
    }

    /// The inputs, in the model's order.
    pub(crate) fn inputs(&self) -> Result<Frame, Failure> {
        let mut found = BTreeMap::new();
        for column in self.input_columns()? {
            found.insert(column.name.clone(), column);
        }
        let mut columns = Vec::with_capacity(self.spec.signature.len());
        for input in &self.spec.signature {
            let missing = || invalid(format!("column `{}` is missing", input.name));
            columns.push(found.remove(&input.name).ok_or_else(missing)?);
        }
        Frame::new(columns).map_err(invalid)
    }

    /// The event times in microseconds; `None` unless that column exists and holds times.
    pub(crate) fn times(&self) -> Option<Vec<f64>> {
        let (position, _) = self.table.schema().column_with_name(EVENT_TIME)?;
        let selection = Selection::from([(position, DataType::Timestamp)]);
        let columns = self.table.read(&selection).ok()?;
        Some(columns.first()?.floats().ok()?.to_vec())
    }

    /// The inputs that the file has, in any order.
    fn input_columns(&self) -> Result<Vec<Column>, Failure> {
        let schema = self.table.schema();
        let mut scalars = Selection::new();
        let mut vectors = BTreeSet::new();
        for input in &self.spec.signature {
            if let Some((position, _)) = schema.column_with_name(&input.name) {
                scalars.insert(position, self.table.input_type(position, &self.spec, input));
            } else if schema.column_with_name(input.feature()).is_some() {
                vectors.insert(input.feature());
            }
        }
        let mut columns = self.table.read(&scalars).map_err(invalid)?;
        for vector in vectors {
            let components = self.dataset.clone().only(vector).read_all()?;
            columns.extend(Vec::<Column>::from(components));
        }
        Ok(columns)
    }
}

fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::invalid("reference", reason.to_string())
}
