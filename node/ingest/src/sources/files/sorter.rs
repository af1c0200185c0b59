//! Sorts more items than fit in memory, through anonymous temporary files.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _};

use covey_files::FileReadError;
use covey_runtime::group_client::{decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::run_file::{RunDirectory, RunFile};

/// The size of the items that are sorted in memory at a time.
const RUN_BYTES: usize = 4 << 20;
/// The number of runs that are merged into one.
const FAN_IN: usize = 32;
/// The size of the items that are read ahead.
const CHUNK_BYTES: usize = 256 << 10;
/// The memory of a sorter and of its result: one run, one chunk, and the read buffers of a few levels of runs.
pub(crate) const SORTER_BYTES: u64 = (RUN_BYTES + (2 << 20)) as u64;

/// A value that can be sorted.
pub(crate) trait Item: Ord + Serialize + DeserializeOwned + Send + 'static {
    /// Its approximate size in memory.
    fn bytes(&self) -> usize;
}

/// Collects items. Few of them need no file.
pub(crate) struct Sorter<T> {
    items: Vec<T>,
    bytes: usize,
    run_bytes: usize,
    /// The sorted runs. Each run of a level is [`FAN_IN`] runs of the level before.
    levels: Vec<Vec<RunFile>>,
    directory: RunDirectory,
}

/// The items in ascending order.
pub(crate) struct Sorted<T> {
    chunk: VecDeque<T>,
    rest: Option<Merge<T>>,
}

/// Merges runs. Blocks.
struct Merge<T> {
    runs: Vec<BufReader<RunFile>>,
    /// The next item of each run, with the run's index.
    heads: BinaryHeap<Reverse<(T, usize)>>,
}

impl<T: Item> Sorter<T> {
    pub(crate) const fn new(directory: RunDirectory) -> Self {
        Self {
            items: Vec::new(),
            bytes: 0,
            run_bytes: RUN_BYTES,
            levels: Vec::new(),
            directory,
        }
    }

    pub(crate) async fn extend(&mut self, items: Vec<T>) -> Result<(), FileReadError> {
        for item in items {
            self.bytes += item.bytes();
            self.items.push(item);
            if self.bytes >= self.run_bytes {
                self.spill().await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<Sorted<T>, FileReadError> {
        if self.levels.is_empty() {
            let mut items = self.items;
            let chunk = blocking(move || {
                items.sort_unstable();
                Ok(VecDeque::from(items))
            });
            return Ok(Sorted {
                chunk: chunk.await?,
                rest: None,
            });
        }
        self.spill().await?;
        let runs: Vec<RunFile> = self.levels.into_iter().flatten().collect();
        let merge = blocking(move || Merge::new(runs)).await?;
        Ok(Sorted {
            chunk: VecDeque::new(),
            rest: Some(merge),
        })
    }

    async fn spill(&mut self) -> Result<(), FileReadError> {
        let mut items = std::mem::take(&mut self.items);
        let mut levels = std::mem::take(&mut self.levels);
        let directory = self.directory.clone();
        self.bytes = 0;
        self.levels = blocking(move || {
            items.sort_unstable();
            let mut run = write_run(&directory, items.into_iter().map(Ok))?;
            for level in &mut levels {
                level.push(run);
                if level.len() < FAN_IN {
                    return Ok(levels);
                }
                let mut merge = Merge::<T>::new(std::mem::take(level))?;
                run = write_run(&directory, std::iter::from_fn(|| merge.pop().transpose()))?;
            }
            levels.push(vec![run]);
            Ok(levels)
        })
        .await?;
        Ok(())
    }
}

impl<T: Item> Sorted<T> {
    /// Removes and returns the next item, if `accept` is true of it.
    pub(crate) async fn next_if(
        &mut self,
        accept: impl FnOnce(&T) -> bool + Send,
    ) -> Result<Option<T>, FileReadError> {
        let is_accepted = self.peek().await?.is_some_and(accept);
        Ok(if is_accepted { self.chunk.pop_front() } else { None })
    }

    /// The next item.
    pub(crate) async fn peek(&mut self) -> Result<Option<&T>, FileReadError> {
        if self.chunk.is_empty()
            && let Some(mut merge) = self.rest.take()
        {
            (self.chunk, self.rest) = blocking(move || {
                let mut chunk = VecDeque::new();
                let mut bytes = 0;
                while bytes < CHUNK_BYTES {
                    let Some(item) = merge.pop()? else {
                        return Ok((chunk, None));
                    };
                    bytes += item.bytes();
                    chunk.push_back(item);
                }
                Ok((chunk, Some(merge)))
            })
            .await?;
        }
        Ok(self.chunk.front())
    }
}

impl<T: Item> Merge<T> {
    fn new(runs: Vec<RunFile>) -> io::Result<Self> {
        let mut merge = Self {
            runs: runs.into_iter().map(BufReader::new).collect(),
            heads: BinaryHeap::new(),
        };
        (0..merge.runs.len()).try_for_each(|run| merge.advance(run))?;
        Ok(merge)
    }

    fn pop(&mut self) -> io::Result<Option<T>> {
        let Some(Reverse((item, run))) = self.heads.pop() else {
            return Ok(None);
        };
        self.advance(run)?;
        Ok(Some(item))
    }

    fn advance(&mut self, run: usize) -> io::Result<()> {
        let item = read_item::<T>(&mut self.runs[run])?;
        self.heads.extend(item.map(|item| Reverse((item, run))));
        Ok(())
    }
}

/// Reads the next item of a file; `None` at its end. Blocks.
pub(crate) fn read_item<T: DeserializeOwned>(reader: &mut BufReader<RunFile>) -> io::Result<Option<T>> {
    if reader.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; size_of::<usize>()];
    reader.read_exact(&mut length)?;
    let mut bytes = vec![0; usize::from_le_bytes(length)];
    reader.read_exact(&mut bytes)?;
    decode(&bytes)
        .map(Some)
        .map_err(|error| io::Error::other(error.to_string()))
}

/// Appends an item to a file. Blocks.
pub(crate) fn write_item(writer: &mut impl io::Write, item: &impl Serialize) -> io::Result<()> {
    let bytes = encode(item);
    writer.write_all(&bytes.len().to_le_bytes())?;
    writer.write_all(&bytes)
}

fn write_run<T: Item>(
    directory: &RunDirectory,
    items: impl Iterator<Item = io::Result<T>>,
) -> io::Result<RunFile> {
    let mut writer = BufWriter::new(directory.create()?);
    for item in items {
        write_item(&mut writer, &item?)?;
    }
    writer.into_inner().map_err(io::IntoInnerError::into_error)
}

/// Runs work on temporary files.
pub(crate) async fn blocking<R: Send + 'static>(
    work: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> Result<R, FileReadError> {
    let result = tokio::task::spawn_blocking(work).await.map_err(io::Error::other);
    result.flatten().map_err(|error| {
        let message = format!("cannot use a temporary file: {error}");
        FileReadError::new(message, "check the free space of the data directory")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Item for u32 {
        fn bytes(&self) -> usize {
            CHUNK_BYTES / 100
        }
    }

    #[tokio::test]
    async fn items_are_sorted_with_any_number_of_runs() {
        let per_run = 3;
        let temporary = tempfile::tempdir().unwrap();
        let directory = RunDirectory {
            path: temporary.path().to_owned(),
            encryption: covey_storage::Encryption::default(),
        };
        for count in [0, 2, 3, 100, per_run * (FAN_IN * FAN_IN + FAN_IN + 1)] {
            let mut sorter = Sorter {
                run_bytes: per_run * 0_u32.bytes(),
                ..Sorter::<u32>::new(directory.clone())
            };
            let mut items: Vec<u32> = (0..).take(count).map(|n: u32| n * 7_919 % 1_009).collect();
            sorter.extend(items.clone()).await.unwrap();
            assert!(sorter.levels.iter().all(|level| level.len() < FAN_IN));
            let mut sorted = sorter.finish().await.unwrap();
            let mut found = Vec::new();
            assert_eq!(sorted.next_if(|_| false).await.unwrap(), None);
            while let Some(item) = sorted.next_if(|_| true).await.unwrap() {
                found.push(item);
            }
            items.sort_unstable();
            assert_eq!(found, items);
        }
    }
}
