//! Distributes rows over buckets in bounded memory. Rows keep their order within a bucket.

use arrow_array::{RecordBatch, UInt32Array};
use arrow_select::concat::concat_batches;
use covey_features::arrays;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;

use super::gather::gather;
use super::memory::{BuildMemory, COPIES};
use super::spool::{Spool, SpooledBatch};

/// Rows are distributed once the average bucket gets this many, while they are still in the CPU cache.
const BATCH_ROWS: usize = 1_536;

/// The batches of a bucket, none of which is empty.
pub(super) type Bucket = Vec<SpooledBatch>;

/// The buckets of one producer, and its buffered rows.
pub(super) struct Shuffle<'a> {
    ctx: &'a Context,
    spool: &'a Spool,
    memory: &'a BuildMemory,
    buffer_bytes_max: u64,
    batches: Vec<RecordBatch>,
    /// The bucket of each buffered row.
    targets: Vec<u32>,
    buffer_bytes: u64,
    buckets: Vec<Bucket>,
}

impl<'a> Shuffle<'a> {
    pub(super) fn new(
        ctx: &'a Context,
        spool: &'a Spool,
        memory: &'a BuildMemory,
        buckets: usize,
        buffer_bytes_max: u64,
    ) -> Self {
        Self {
            ctx,
            spool,
            memory,
            buffer_bytes_max,
            batches: Vec::new(),
            targets: Vec::new(),
            buffer_bytes: 0,
            buckets: vec![Bucket::new(); buckets],
        }
    }

    /// Adds rows, each to the bucket with its number in `targets`.
    pub(super) async fn push(&mut self, batch: RecordBatch, targets: &[u32]) -> Result<(), Failure> {
        let buckets = self.buckets.len();
        if targets.len() != batch.num_rows() || targets.iter().any(|target| *target as usize >= buckets) {
            return Err(Failure::internal("building a dataset", "a row has no bucket"));
        }
        let bytes = arrays::bytes(batch.columns()) + size_of_val(targets) as u64;
        if self.buffer_bytes + bytes > self.buffer_bytes_max {
            self.flush().await?;
        }
        self.memory.charge(COPIES * bytes)?;
        self.buffer_bytes += bytes;
        self.batches.push(batch);
        self.targets.extend_from_slice(targets);
        if self.targets.len() >= buckets * BATCH_ROWS {
            self.flush().await?;
        }
        Ok(())
    }

    /// All buckets.
    pub(super) async fn finish(mut self) -> Result<Vec<Bucket>, Failure> {
        self.flush().await?;
        Ok(self.buckets)
    }

    /// Drops all rows, and releases the memory of the buffered ones.
    pub(super) fn discard(self) {
        self.memory.release(COPIES * self.buffer_bytes);
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        if self.batches.is_empty() {
            return Ok(());
        }
        let batches = std::mem::take(&mut self.batches);
        let targets = std::mem::take(&mut self.targets);
        let spool = self.spool.clone();
        let mut buckets = std::mem::take(&mut self.buckets);
        let scatter = move || -> Result<_, Failure> {
            let all = concat_batches(&batches[0].schema(), &batches).map_err(arrays::failed)?;
            drop(batches);
            let rows = rows_by_bucket(&targets, buckets.len());
            for (bucket, rows) in buckets.iter_mut().zip(rows) {
                if !rows.is_empty() {
                    let batch = gather(&all, &UInt32Array::from(rows)).map_err(arrays::failed)?;
                    bucket.push(spool.put(batch)?);
                }
            }
            Ok(buckets)
        };
        self.buckets = self.ctx.compute.run(scatter).await?;
        self.memory
            .release(COPIES * std::mem::take(&mut self.buffer_bytes));
        Ok(())
    }
}

/// Joins the buckets with the same number from several producers, in their order.
pub(super) fn merge(producers: impl IntoIterator<Item = Vec<Bucket>>) -> Vec<Bucket> {
    let append = |mut merged: Vec<Bucket>, buckets: Vec<Bucket>| {
        for (all, bucket) in merged.iter_mut().zip(buckets) {
            all.extend(bucket);
        }
        merged
    };
    producers.into_iter().reduce(append).unwrap_or_default()
}

fn rows_by_bucket(targets: &[u32], buckets: usize) -> Vec<Vec<u32>> {
    let mut counts = vec![0_usize; buckets];
    targets.iter().for_each(|target| counts[*target as usize] += 1);
    let mut rows: Vec<Vec<u32>> = counts.into_iter().map(Vec::with_capacity).collect();
    for (row, target) in targets.iter().enumerate() {
        rows[*target as usize].push(row as u32);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_keep_their_order_within_a_bucket() {
        let expected: [Vec<u32>; 3] = [vec![1, 4], vec![], vec![0, 2, 3]];
        assert_eq!(rows_by_bucket(&[2, 0, 2, 2, 0], 3), expected);
    }
}
