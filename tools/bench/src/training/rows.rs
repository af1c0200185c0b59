//! Numeric data sets and the file format shared by all trainers: column-major little-endian `f64`, with the labels last.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// Inputs per row.
pub(super) const INPUTS: usize = 22;

/// One column per input, followed by the labels.
pub(super) struct Rows(pub(super) Vec<Vec<f64>>);

impl Rows {
    /// Splits the rows into training and test sets.
    pub(super) fn split(self, is_train: impl Fn(usize) -> bool) -> [Rows; 2] {
        [true, false].map(|wanted| {
            let select = |column: &Vec<f64>| {
                let rows = column.iter().enumerate();
                let rows = rows.filter(|(row, _)| is_train(*row) == wanted);
                rows.map(|(_, value)| *value).collect()
            };
            Rows(self.0.iter().map(select).collect())
        })
    }

    /// Keeps at most the first `rows` rows.
    pub(super) fn head(mut self, rows: usize) -> Rows {
        self.0.iter_mut().for_each(|column| column.truncate(rows));
        self
    }

    pub(super) fn into_labels(mut self) -> Result<Vec<f64>> {
        self.0.pop().context("the rows have no labels")
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        let mut file = BufWriter::new(file);
        for value in self.0.iter().flatten() {
            file.write_all(&value.to_le_bytes())?;
        }
        Ok(file.flush()?)
    }
}

/// Returns a file's row count and a streaming reader, which avoids a second copy in memory.
pub(super) fn read(path: &Path) -> Result<(usize, impl FnMut() -> Result<f64>)> {
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    let rows = usize::try_from(file.metadata()?.len())? / (INPUTS + 1) / size_of::<f64>();
    ensure!(rows > 0, "{} has no rows", path.display());
    let mut file = BufReader::new(file);
    Ok((rows, move || {
        let mut bytes = [0; size_of::<f64>()];
        file.read_exact(&mut bytes)?;
        Ok(f64::from_le_bytes(bytes))
    }))
}

/// Reads all values in a file.
pub(super) fn read_values(path: &Path) -> Result<Vec<f64>> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let numbers = bytes.as_chunks().0.iter();
    Ok(numbers.map(|bytes| f64::from_le_bytes(*bytes)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_round_trip() {
        let column = |column| vec![column as f64, 0.5, -1.0];
        let [train, test] = Rows((0..=INPUTS).map(column).collect()).split(|row| row != 1);
        assert_eq!(test.into_labels().unwrap(), [0.5]);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rows");
        train.write(&path).unwrap();
        let (rows, mut next) = read(&path).unwrap();
        let found: Vec<f64> = std::iter::from_fn(|| next().ok()).collect();
        assert_eq!((rows, found), (2, train.0.concat()));
        assert_eq!(read_values(&path).unwrap()[..3], [0.0, -1.0, 1.0]);
    }
}
