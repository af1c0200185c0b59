//! Garbage-collects local artifact chunks.
//!
//! An artifact is stored as content-addressed *chunks*, which files can share. A chunk is *unreferenced* if no record in any data group
//! needs it. For example, deleting a model version leaves its chunks on disk. Each node's periodic pass notes those that no other
//! file uses, and deletes them once they have stayed unreferenced for the grace period, 24 hours by default.
//!
//! Chunks of erased files and of finished batch partitions are removed at once. Any other unreferenced chunk is removed after a grace
//! period, which protects uploads, builds and backups in progress, unless it is [`held`] for the operator.
//!
//! Invariants: a chunk is retained if any record needs it, if it was rewritten since (a record may be about to reference it), or
//! if it may belong to a running batch prediction or training job. If any record is unreadable, nothing is removed.

pub mod held;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_cluster::Consistency;
use covey_runtime::artifacts::BatchCheckpoint;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::governance::erasure::files;
use covey_state::registry::Artifact;
use covey_state::{Digest, Key, Record, Timestamp};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;

/// A chunk that is still unreferenced after this long is not about to be referenced.
const REFERENCE_GRACE: Duration = Duration::from_secs(24 * 3_600);
/// A generous bound on clock skew between nodes.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(60);

/// The number of groups that are scanned at once.
const SCANS_MAX: usize = 16;

/// A time for each chunk: its last write, or the cutoff for its removal.
type ChunkTimes = BTreeMap<Digest, SystemTime>;

/// The number of passes per grace period.
pub(crate) const PASSES_PER_GRACE: u32 = 24;

/// Periodically removes unreferenced chunks. Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::join!(held::run(ctx.clone()), collect_periodically(ctx));
    })
}

fn collect_periodically(ctx: Context) -> BoxFuture<'static, ()> {
    let grace = ctx.config.artifact_grace;
    if grace.is_zero() {
        return Box::pin(std::future::pending());
    }
    // A pass reads all records with files, so passes are rare.
    let task = ctx
        .periodic("garbage collection", grace / PASSES_PER_GRACE)
        .delayed();
    task.run(ctx, move |ctx| Box::pin(remove_unreferenced(ctx, grace)))
}

async fn remove_unreferenced(ctx: &Context, grace: Duration) -> Result<(), Failure> {
    let caller = Caller::internal("garbage").restart(tokio::time::Instant::now() + grace / 2);
    let mut unreferenced = ctx.artifacts.list_local().await?;
    let keep = |record: &Record| {
        exclude_needed(record, &mut unreferenced);
        if let Record::Job(job) = record
            && !job.state.is_final()
        {
            for digest in BatchCheckpoint::partition_files(job)?
                .iter()
                .flat_map(|file| &file.chunks)
            {
                unreferenced.remove(digest);
            }
        }
        Ok(())
    };
    for_each_record(ctx, &caller, &jobs_first(), keep).await?;
    let chunks = ctx.artifacts.collect_garbage(unreferenced, grace).await?;
    if chunks > 0 {
        tracing::info!(chunks, "deleted unreferenced artifact chunks");
    }
    Ok(())
}

/// Removes the chunks that a record marks as garbage and that nothing else needs.
pub(super) async fn remove(ctx: &Context, caller: &Caller) -> Result<(), Failure> {
    let mut candidates = ChunkTimes::new();
    let now = SystemTime::now();
    let mut trainings = Trainings::default();
    let kinds = [Key::Dataset(String::new(), 0), Key::Job(String::new())];
    for_each_record(ctx, caller, &kinds, |record| {
        trainings.add(record);
        collect_garbage(record, now, &mut candidates)
    })
    .await?;
    for digest in trainings.chunks() {
        candidates.remove(digest);
    }
    let local = ctx.artifacts.stored_here(candidates.keys().copied().collect());
    let local = local.await?.into_iter();
    let mut removable: ChunkTimes = local
        .filter(|(digest, stored)| *stored < candidates[digest])
        .collect();
    if removable.is_empty() {
        return Ok(());
    }
    let keep = |record: &Record| {
        exclude_needed(record, &mut removable);
        Ok(())
    };
    for_each_record(ctx, caller, &jobs_first(), keep).await?;
    // A chunk that was stored again meanwhile stays.
    ctx.artifacts.remove_local(removable.into_iter().collect()).await
}

/// The erased training sets, and the running training jobs. A job keeps its set, or frequent erasures would let none finish.
#[derive(Default)]
struct Trainings {
    erased: BTreeMap<(String, u64), Vec<Digest>>,
    running: Vec<(String, u64)>,
}

impl Trainings {
    fn add(&mut self, record: &Record) {
        match record {
            Record::Dataset(set) if set.erased_at.is_some() => {
                let version = (set.spec.name.clone(), set.version);
                self.erased.insert(version, set.artifact.chunks.clone());
            }
            Record::Job(job) if job.spec.is_training() && !job.state.is_final() => {
                self.running
                    .push((job.spec.dataset.clone(), job.spec.dataset_version));
            }
            _ => {}
        }
    }

    /// The chunks of the erased sets that are still being read.
    fn chunks(&self) -> impl Iterator<Item = &Digest> {
        self.running
            .iter()
            .filter_map(|version| self.erased.get(version))
            .flatten()
    }
}

/// The start keys of all records with files. A build registers its version before it ends, so a scan in this order sees its chunks
/// in at least one of the two records.
fn jobs_first() -> Vec<Key> {
    let mut starts = files::scan_start_keys();
    starts.sort_by_key(|start| !matches!(start, Key::Job(_)));
    starts
}

/// Visits every current record of these kinds. `starts` has the first possible key of each kind.
async fn for_each_record(
    ctx: &Context,
    caller: &Caller,
    starts: &[Key],
    visit: impl FnMut(&Record) -> Result<(), Failure> + Send,
) -> Result<(), Failure> {
    let consistency = Consistency::Linearizable;
    // A node that has left stores no files of later projects.
    if !ctx.groups.has_left() {
        ctx.groups.sync_catalog(caller).await?;
    }
    let visit = &Mutex::new(visit);
    let mut scans = Vec::new();
    for group in ctx.groups.data_groups() {
        scans.push(async move {
            for start in starts {
                let mut pages = ctx
                    .groups
                    .pages(caller, group, start.clone(), same_kind, consistency);
                while let Some(page) = pages.next().await? {
                    let mut visit = visit.lock();
                    page.iter().try_for_each(|(_, record)| visit(record))?;
                }
            }
            Ok(())
        });
    }
    stream::iter(scans)
        .buffer_unordered(SCANS_MAX)
        .try_collect()
        .await
}

/// Adds a record's garbage chunks to the candidates.
fn collect_garbage(record: &Record, now: SystemTime, candidates: &mut ChunkTimes) -> Result<(), Failure> {
    let mut add = |file: &Artifact, before: SystemTime| {
        for digest in &file.chunks {
            let latest = candidates.entry(*digest).or_insert(before);
            *latest = before.max(*latest);
        }
    };
    if let Some(erased_at) = files::erased_at(record) {
        let before = time(erased_at).max(now - REFERENCE_GRACE);
        record.files().into_iter().for_each(|file| add(file, before));
    }
    if let Record::Job(job) = record
        && job.state.is_final()
    {
        BatchCheckpoint::partition_files(job)?
            .iter()
            .for_each(|partition| add(partition, now));
    }
    Ok(())
}

/// Removes the chunks that a record needs from the candidates.
fn exclude_needed(record: &Record, removable: &mut ChunkTimes) {
    for digest in files::referenced_by(record)
        .into_iter()
        .flat_map(|file| &file.chunks)
    {
        removable.remove(digest);
    }
    if let Record::Job(job) = record
        && job.spec.has_parts()
        && !job.state.is_final()
    {
        // Its partitions are stored before its checkpoint references them, and may equal those of an earlier job.
        let started = time(job.submitted_at) - CLOCK_SKEW_MARGIN;
        removable.retain(|_, stored| *stored < started);
    }
}

fn time(timestamp: Timestamp) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(timestamp.micros().unsigned_abs())
}

#[cfg(test)]
mod tests {
    use covey_runtime::artifacts::FinishedPartition;
    use covey_state::jobs::job::{BatchPrediction, Job, JobSpec, JobState};

    use super::*;

    /// Seconds since 1970.
    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn file(content: &str) -> Artifact {
        let digest = Digest::of(content.as_bytes());
        Artifact {
            name: content.to_owned(),
            bytes: 1,
            digest,
            chunks: vec![digest],
        }
    }

    /// A batch prediction that was submitted at 1,000 s and has finished one partition.
    fn job(state: JobState, partition: &str) -> Job {
        let partition = FinishedPartition {
            file: file(partition),
            rejected: 0,
        };
        let finished = BatchCheckpoint {
            partitions: [(0, partition)].into(),
            failed_attempts: None,
            failure: None,
        };
        let batch = BatchPrediction {
            deployment: "live".to_owned(),
            version: 1,
            file: vec![file("rows")],
            rows: 1,
            partition_rows: 1,
            pinned_deployment: None,
            sources: Vec::new(),
            input: None,
            replay: None,
            service: None,
            raw: false,
            as_of: None,
        };
        Job {
            id: "night".to_owned(),
            spec: JobSpec {
                dataset: String::new(),
                dataset_version: 0,
                algorithm: String::new(),
                parameters: BTreeMap::new(),
                seed: 0,
                exclude: Vec::new(),
                model: "fraud".to_owned(),
                alias: None,
                batch: Some(batch),
                text_parameters: BTreeMap::new(),
                search: None,
                run: None,
                build: None,
            },
            state,
            epoch: 1,
            coordinator: None,
            step: 1,
            checkpoint: finished.to_bytes(),
            losses: Vec::new(),
            metrics: BTreeMap::new(),
            submitted_at: Timestamp::from_micros(1_000_000_000),
            updated_at: Timestamp::default(),
            submitted_by: "ada".to_owned(),
            owner: None,
            output: vec![file("result")],
            erased_at: None,
            files: covey_state::registry::output_files::OutputFiles::default(),
        }
    }

    /// The same after its files were erased at 2,000 s.
    fn erased(job: Job) -> Job {
        let erased_at = Some(Timestamp::from_micros(2_000_000_000));
        Job { erased_at, ..job }
    }

    /// The files that are removed two days later, if all were last written at `stored`.
    fn removed(jobs: &[Job], stored: u64) -> Vec<&'static str> {
        let mut candidates = ChunkTimes::new();
        let now = at(200_000);
        let records: Vec<Record> = jobs.iter().cloned().map(Record::from).collect();
        for record in &records {
            collect_garbage(record, now, &mut candidates).unwrap();
        }
        let local = candidates.into_iter().filter(|(_, before)| at(stored) < *before);
        let mut removable: ChunkTimes = local.map(|(digest, _)| (digest, at(stored))).collect();
        records
            .iter()
            .for_each(|record| exclude_needed(record, &mut removable));
        let names = ["piece", "result", "rows"].into_iter();
        names
            .filter(|name| removable.contains_key(&Digest::of(name.as_bytes())))
            .collect()
    }

    #[test]
    fn partitions_are_removed_after_the_job_and_files_after_erasure() {
        let ended = job(JobState::Succeeded { version: 1 }, "piece");
        assert_eq!(removed(std::slice::from_ref(&ended), 1_500), ["piece"]);
        assert_eq!(removed(&[job(JobState::Running, "piece")], 1_500), [""; 0]);
        let erased = [erased(ended)];
        assert_eq!(removed(&erased, 1_500), ["piece", "result", "rows"]);
        // The same rows were uploaded again, and may be about to be referenced.
        assert_eq!(removed(&erased, 190_000), ["piece"]);
    }

    #[test]
    fn chunk_is_retained_if_another_job_may_need_it() {
        let erased = erased(job(JobState::Cancelled, "piece"));
        let same_rows = job(JobState::Cancelled, "other");
        assert_eq!(removed(&[erased.clone(), same_rows], 1_500), ["piece"]);
        let running = job(JobState::Running, "other");
        assert_eq!(removed(&[erased.clone(), running.clone()], 1_500), [""; 0]);
        assert_eq!(
            removed(&[erased, running], 900),
            ["piece"],
            "it predates the running job"
        );
    }

    #[test]
    fn a_scan_sees_the_chunks_of_a_build_whenever_it_finishes() {
        let starts = jobs_first();
        assert_eq!(starts.len(), files::scan_start_keys().len());
        // The job holds the chunks until the build finishes, and the dataset version from then on.
        for finished_at in 0..=starts.len() {
            let (before, after) = starts.split_at(finished_at);
            assert!(
                before.contains(&Key::Job(String::new())) || after.contains(&Key::Dataset(String::new(), 0)),
                "the build finished after {before:?}"
            );
        }
    }

    #[test]
    fn a_checkpoint_that_cannot_be_read_stops_the_removal() {
        let corrupt = Job {
            checkpoint: vec![255],
            ..job(JobState::Cancelled, "piece")
        };
        assert!(collect_garbage(&corrupt.into(), at(200_000), &mut ChunkTimes::new()).is_err());
    }
}
