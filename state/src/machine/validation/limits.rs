//! Size limits of commands, which proposers use to split their work.

/// Maximum number of rows per command.
pub const ROWS_MAX: usize = 10_000;
/// Maximum number of observations per entry.
pub const OBSERVATIONS_MAX: usize = 1_000;
/// Maximum number of logged predictions per flush.
pub const PREDICTIONS_MAX: usize = 10_000;
/// Maximum number of labels per command.
pub const LABELS_MAX: usize = 10_000;
/// Maximum days of event time per flush. Equals the number of scheduled deletions per entry, so that expiry keeps up with
/// ingestion.
pub const FLUSH_DAYS_MAX: usize = 4;
/// Maximum checkpoint size, in bytes. An entry has at most 16 MiB, so this leaves room for its other fields.
pub const CHECKPOINT_BYTES_MAX: usize = 15 << 20;
/// Maximum number of parts in the input file.
pub const FILE_PARTS_MAX: usize = 16;
/// Maximum number of chunks per batch prediction. The job record lists the finished ones.
pub const BATCH_CHUNKS_MAX: u64 = 20_000;
