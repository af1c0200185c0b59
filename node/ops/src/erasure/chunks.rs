//! Garbage-collects local chunks of erased files, and of the partitions of finished batch predictions.
//!
//! Only chunks that a record marks as garbage are removed. A chunk that was never referenced stays.
//!
//! Invariants: a chunk is retained if any record needs it, if it was rewritten since (a record may be about to reference it), or
//! if it may belong to a running batch prediction. If any record is unreadable, nothing is removed.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_cluster::Consistency;
use covey_runtime::artifacts::Finished;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::erasure::files;
use covey_state::registry::Artifact;
use covey_state::{Digest, Key, Record, Timestamp};

/// A chunk that is still unreferenced after this long is not about to be referenced.
const NAMED_WITHIN: Duration = Duration::from_secs(24 * 3_600);
/// A generous bound on clock skew between nodes.
const CLOCKS_DIFFER: Duration = Duration::from_secs(60);

/// A time for each chunk: its last write, or the cutoff for its removal.
type Moments = BTreeMap<Digest, SystemTime>;

/// Removes garbage chunks that nothing else needs.
pub(super) async fn remove(ctx: &Context, caller: &Caller) -> Result<(), Failure> {
    let (mut to_go, now) = (Moments::new(), SystemTime::now());
    let with_files_to_go = [Key::Dataset(String::new(), 0), Key::Job(String::new())];
    see_all(ctx, caller, &with_files_to_go, |record| {
        note(record, now, &mut to_go)
    })
    .await?;
    let here = ctx.artifacts.stored_here(to_go.keys().copied().collect());
    let here = here.await?.into_iter();
    let mut left: Moments = here.filter(|(digest, stored)| *stored < to_go[digest]).collect();
    if left.is_empty() {
        return Ok(());
    }
    let keep = |record: &Record| {
        keep_needed(record, &mut left);
        Ok(())
    };
    see_all(ctx, caller, &files::places(), keep).await?;
    // A chunk that was stored again meanwhile stays.
    ctx.artifacts.remove_local(left.into_iter().collect()).await
}

/// Visits every current record of these kinds. `places` has the first possible key of each kind.
async fn see_all(
    ctx: &Context,
    caller: &Caller,
    places: &[Key],
    mut see: impl FnMut(&Record) -> Result<(), Failure> + Send,
) -> Result<(), Failure> {
    let fresh = Consistency::Linearizable;
    for group in ctx.groups.data_groups() {
        for place in places {
            let mut pages = ctx.groups.pages(caller, group, (place.clone(), same_kind), fresh);
            while let Some(page) = pages.next().await? {
                page.iter().try_for_each(|(_, record)| see(record))?;
            }
        }
    }
    Ok(())
}

/// Adds a record's garbage chunks to the candidates.
fn note(record: &Record, now: SystemTime, to_go: &mut Moments) -> Result<(), Failure> {
    let mut add = |file: &Artifact, before: SystemTime| {
        for digest in &file.chunks {
            let latest = to_go.entry(*digest).or_insert(before);
            *latest = before.max(*latest);
        }
    };
    if let Some(erased_at) = files::erased_at(record) {
        let before = time(erased_at).max(now - NAMED_WITHIN);
        record.files().into_iter().for_each(|file| add(file, before));
    }
    if let Record::Job(job) = record
        && job.state.is_final()
    {
        Finished::of(job)?.iter().for_each(|piece| add(piece, now));
    }
    Ok(())
}

/// Removes the chunks that a record needs from the candidates.
fn keep_needed(record: &Record, left: &mut Moments) {
    for digest in files::named_by(record).into_iter().flat_map(|file| &file.chunks) {
        left.remove(digest);
    }
    if let Record::Job(job) = record
        && job.spec.batch.is_some()
        && !job.state.is_final()
    {
        // Its partitions are stored before its checkpoint references them, and may equal those of an earlier job.
        let begun = time(job.submitted_at) - CLOCKS_DIFFER;
        left.retain(|_, stored| *stored < begun);
    }
}

fn time(moment: Timestamp) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(moment.micros().unsigned_abs())
}

#[cfg(test)]
mod tests {
    use covey_runtime::artifacts::Piece;
    use covey_state::job::{BatchPrediction, Job, JobSpec, JobState};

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
    fn job(state: JobState, piece: &str) -> Job {
        let piece = Piece {
            file: file(piece),
            refused: 0,
        };
        let finished = Finished {
            pieces: [(0, piece)].into(),
            fruitless: None,
        };
        let batch = BatchPrediction {
            deployment: "live".to_owned(),
            version: 1,
            file: vec![file("rows")],
            rows: 1,
            piece_rows: 1,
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
            },
            state,
            epoch: 1,
            coordinator: None,
            step: 1,
            checkpoint: finished.write(),
            losses: Vec::new(),
            metrics: BTreeMap::new(),
            submitted_at: Timestamp::from_micros(1_000_000_000),
            updated_at: Timestamp::default(),
            submitted_by: "ada".to_owned(),
            output: vec![file("result")],
            erased_at: None,
        }
    }

    /// The same after its files were erased at 2,000 s.
    fn erased(job: Job) -> Job {
        let erased_at = Some(Timestamp::from_micros(2_000_000_000));
        Job { erased_at, ..job }
    }

    /// The files that are removed two days later, if all were last written at `stored`.
    fn removed(jobs: &[Job], stored: u64) -> Vec<&'static str> {
        let (mut to_go, now) = (Moments::new(), at(200_000));
        let records: Vec<Record> = jobs.iter().cloned().map(Record::from).collect();
        for record in &records {
            note(record, now, &mut to_go).unwrap();
        }
        let here = to_go.into_iter().filter(|(_, before)| at(stored) < *before);
        let mut left: Moments = here.map(|(digest, _)| (digest, at(stored))).collect();
        records.iter().for_each(|record| keep_needed(record, &mut left));
        let names = ["piece", "result", "rows"].into_iter();
        names
            .filter(|name| left.contains_key(&Digest::of(name.as_bytes())))
            .collect()
    }

    #[test]
    fn pieces_go_when_their_job_has_ended_and_its_files_when_they_are_erased() {
        let ended = job(JobState::Succeeded { version: 1 }, "piece");
        assert_eq!(removed(std::slice::from_ref(&ended), 1_500), ["piece"]);
        assert_eq!(removed(&[job(JobState::Running, "piece")], 1_500), [""; 0]);
        let erased = [erased(ended)];
        assert_eq!(removed(&erased, 1_500), ["piece", "result", "rows"]);
        // The same rows were uploaded again, and may be about to be referenced.
        assert_eq!(removed(&erased, 190_000), ["piece"]);
    }

    #[test]
    fn a_chunk_stays_that_another_job_names_or_may_just_have_stored() {
        let erased = erased(job(JobState::Cancelled, "piece"));
        let same_rows = job(JobState::Cancelled, "other");
        assert_eq!(removed(&[erased.clone(), same_rows], 1_500), ["piece"]);
        let running = job(JobState::Running, "other");
        assert_eq!(removed(&[erased.clone(), running.clone()], 1_500), [""; 0]);
        assert_eq!(removed(&[erased, running], 900), ["piece"], "it predates the running job");
    }

    #[test]
    fn a_checkpoint_that_cannot_be_read_stops_the_removal() {
        let damaged = Job {
            checkpoint: vec![255],
            ..job(JobState::Cancelled, "piece")
        };
        assert!(note(&damaged.into(), at(200_000), &mut Moments::new()).is_err());
    }
}
