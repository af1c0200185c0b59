//! Keeps a result in a temporary file while it is compared, because a second query would return other rows.

use std::io::BufReader;

use covey_files::{Batch, FileReadError, RowLocation};
use covey_state::Value;
use serde::{Deserialize, Serialize};

use crate::sources::files::run_file::{RunDirectory, RunFile};
use crate::sources::files::sorter::{blocking, read_item, write_item};

/// A queue of batches that is filled and then emptied. A single batch needs no file.
pub(super) struct Spool {
    directory: RunDirectory,
    file: Option<BufReader<RunFile>>,
    last: Option<Batch>,
}

#[derive(Serialize, Deserialize)]
struct StoredBatch {
    names: Vec<String>,
    columns: Vec<Vec<Value>>,
    locations: Vec<(u64, u64)>,
    bad_cells: Vec<(usize, String, String)>,
}

impl Spool {
    pub(super) const fn new(directory: RunDirectory) -> Self {
        Self {
            directory,
            file: None,
            last: None,
        }
    }

    pub(super) async fn push(&mut self, batch: Batch) -> Result<(), FileReadError> {
        let Some(batch) = self.last.replace(batch) else {
            return Ok(());
        };
        let file = self.file.take();
        let directory = self.directory.clone();
        self.file = blocking(move || {
            let mut file = file.map_or_else(|| directory.create().map(BufReader::new), Ok)?;
            let stored = StoredBatch {
                names: batch.names,
                columns: batch.columns,
                locations: batch.locations.iter().map(|it| (it.row, it.line)).collect(),
                bad_cells: batch
                    .bad_cells
                    .into_iter()
                    .map(|it| (it.row, it.column, it.reason))
                    .collect(),
            };
            write_item(file.get_mut(), &stored)?;
            Ok(Some(file))
        })
        .await?;
        Ok(())
    }

    pub(super) async fn pop(&mut self) -> Result<Option<Batch>, FileReadError> {
        let Some(mut file) = self.file.take() else {
            return Ok(self.last.take());
        };
        let (Some(stored), file) = blocking(move || Ok((read_item::<StoredBatch>(&mut file)?, file))).await?
        else {
            return Ok(self.last.take());
        };
        self.file = Some(file);
        let mut batch = Batch {
            names: stored.names,
            columns: stored.columns,
            locations: stored
                .locations
                .into_iter()
                .map(|(row, line)| RowLocation { row, line })
                .collect(),
            ..Batch::default()
        };
        for (row, column, reason) in stored.bad_cells {
            batch.mark_invalid(row, &column, &reason);
        }
        Ok(Some(batch))
    }
}
