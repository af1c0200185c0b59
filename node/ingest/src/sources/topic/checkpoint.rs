//! A partition's checkpoint, and where reading resumes from it. Pure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;

use covey_runtime::group_client::encode;
use covey_sources::kafka::{CaptureState, ChangeClock};
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::{IngestPosition, Mark, Offsets, OnRecreate, Source};
use covey_state::{Digest, Timestamp};

use super::history::History;

/// What the log has about a partition. Before cluster version 3, only `cluster` and `offsets` are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// The cluster that wrote it, which is another one after a restore.
    pub(super) cluster: u128,
    pub(super) offsets: Offsets,
    /// Where reading begins, if the offsets are not known yet.
    pub(super) begin: Option<Begin>,
    /// The offset of the source's `start`, before which nothing is read after a restore either.
    start: i64,
    /// When earlier offsets were reached.
    pub(super) history: History,
    /// A digest of the settings that decode messages.
    settings: Option<String>,
    /// Messages before this offset were decoded with other settings, so their rows cannot be recognized.
    settings_since: i64,
    /// The source's counters include the messages before this offset, which are read again after a restore.
    pub(super) counted: i64,
    /// How often reading has restarted in a recreated topic. Offsets repeat then, so they need another producer name.
    generation: u32,
    topic_id: Option<u128>,
    /// Whether the topic was found to be recreated. Without an ID or a fingerprint, that does not show once it has grown.
    pub(super) is_recreated: bool,
    /// The last message before `offsets.next`.
    pub(super) last: Option<Fingerprint>,
    /// The clock at `offsets.next`.
    pub(super) clock: ChangeClock,
    /// What the change events before `offsets.next` have shown.
    pub(super) capture: CaptureState,
    /// Identifies the rows of the batch in flight.
    pub(super) batch: Option<String>,
}

/// Where a partition that has not been read begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Begin {
    /// At its oldest message, also if it was added after the source's first read.
    Earliest,
    /// At the source's `start`.
    Start,
}

/// Recognizes a message at its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) offset: i64,
    hash: u64,
}

/// What the broker and the cluster have now.
#[derive(Debug, Clone)]
pub(super) struct Observed {
    pub(super) topic_id: Option<u128>,
    pub(super) offsets: Range<i64>,
    /// The offset of the source's `start`, if the checkpoint begins there.
    pub(super) start: Option<i64>,
    /// The message at the offset of [`Checkpoint::last`], unless it has been deleted.
    pub(super) last: Option<Fingerprint>,
    /// For an inherited checkpoint, the time by its reader's clock up to which no write is missing.
    pub(super) complete_until: Option<Timestamp>,
    /// Whether the view tells equal events apart. If not, its rows are compared by their number since the first message.
    pub(super) has_event_key: bool,
}

/// Why reading cannot resume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The broker has deleted unread messages from this offset.
    Lost(i64),
    /// The partition is not the one that was read, for this reason.
    Recreated(&'static str),
    /// A restore may lack rows from the first offset up to the second, which were decoded with other settings.
    Unverifiable(i64, i64),
}

impl Fingerprint {
    /// Hashes a message's key, value and timestamp. Fingerprints are stored, so this never changes.
    pub(super) fn of(message: &RawMessage) -> Self {
        let mut parts = message.at.unwrap_or_default().micros().to_be_bytes().to_vec();
        for part in [&message.key, &message.value] {
            parts.extend_from_slice(Digest::of(part.as_deref().unwrap_or_default()).as_bytes());
        }
        let digest = Digest::of(&parts);
        Self {
            offset: message.offset,
            hash: u64::from_be_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes")),
        }
    }
}

impl Checkpoint {
    /// The checkpoint of a partition that has not been read.
    pub(super) fn unread(cluster: u128, begin: Begin) -> Self {
        Self {
            cluster,
            begin: Some(begin),
            ..Self::default()
        }
    }

    /// Reads a partition's mark.
    pub(super) fn from_mark(mark: &Mark) -> Option<Self> {
        let IngestPosition::Offsets(offsets) = mark.reached else {
            return None;
        };
        let last = field(mark, "last_offset").zip(field(mark, "last_hash"));
        Some(Self {
            cluster: mark.cluster,
            offsets,
            begin: mark.data.get("begin").map(|begin| match begin.as_str() {
                "start" => Begin::Start,
                _ => Begin::Earliest,
            }),
            start: field(mark, "start").unwrap_or(0),
            history: History::from_text(mark.data.get("history").map_or("", String::as_str)),
            settings_since: field(mark, "settings_since").unwrap_or(0),
            settings: field(mark, "settings"),
            counted: field(mark, "counted").unwrap_or(0),
            generation: field(mark, "generation").unwrap_or(0),
            topic_id: field(mark, "topic_id"),
            is_recreated: mark.data.contains_key("recreated"),
            last: last.map(|(offset, hash)| Fingerprint { offset, hash }),
            clock: ChangeClock {
                last: field(mark, "clock").map(Timestamp::from_micros),
                is_running: mark.data.contains_key("clock_runs"),
            },
            capture: CaptureState::from_text(mark.data.get("capture").map_or("", String::as_str)),
            batch: field(mark, "batch"),
        })
    }

    /// The mark, without an issue and an end offset.
    pub(super) fn to_mark(&self) -> Mark {
        let begin = self.begin.map(|begin| match begin {
            Begin::Earliest => "earliest".to_owned(),
            Begin::Start => "start".to_owned(),
        });
        let fields = [
            ("begin", begin),
            ("history", self.history.to_text()),
            (
                "settings_since",
                (self.settings_since != 0).then(|| self.settings_since.to_string()),
            ),
            ("settings", self.settings.clone()),
            ("counted", (self.counted != 0).then(|| self.counted.to_string())),
            ("start", (self.start != 0).then(|| self.start.to_string())),
            (
                "generation",
                (self.generation != 0).then(|| self.generation.to_string()),
            ),
            ("topic_id", self.topic_id.map(|id| id.to_string())),
            ("recreated", self.is_recreated.then(|| "true".to_owned())),
            ("last_offset", self.last.map(|last| last.offset.to_string())),
            ("last_hash", self.last.map(|last| last.hash.to_string())),
            ("clock", self.clock.last.map(|last| last.micros().to_string())),
            ("clock_runs", self.clock.is_running.then(|| "true".to_owned())),
            ("capture", self.capture.to_text()),
            ("batch", self.batch.clone()),
        ];
        let present = fields
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)));
        Mark {
            data: present.collect::<BTreeMap<_, _>>(),
            ..Mark::new(self.cluster, IngestPosition::Offsets(self.offsets))
        }
    }

    /// The last part of the partition's producer name.
    pub(super) fn unit(&self, partition: i32) -> String {
        match self.generation {
            0 => partition.to_string(),
            generation => format!("{partition}.{generation}"),
        }
    }

    /// Whether a batch has been announced, and may be stored in part.
    pub(super) const fn has_batch(&self) -> bool {
        self.offsets.next < self.offsets.until
    }

    /// Whether the next messages may be stored already, so that their rows must be compared with the stored ones.
    pub(super) const fn is_comparing(&self, cluster: u128) -> bool {
        self.cluster != cluster || self.offsets.next < self.offsets.inherited
    }

    /// Notes the settings that decode the next messages.
    pub(super) fn note_settings(&mut self, source: &Source) {
        let options = &source.options;
        let settings = (
            &source.rename,
            options.format,
            &options.schema_registry,
            options.envelope,
        );
        let mut bytes = encode(&settings).to_vec();
        // Stored digests predate these options.
        if !options.file_options.is_empty() {
            bytes.extend(encode(&options.file_options));
        }
        let digest: String = Digest::of(&bytes).to_string().chars().take(16).collect();
        if self.settings.as_ref().is_some_and(|former| *former != digest) {
            self.settings_since = self.offsets.next.max(self.counted);
        }
        self.settings = Some(digest);
    }

    /// The checkpoint from which this cluster reads on, and the number of lost offsets that it skips.
    pub(super) fn resume(
        &self,
        source: &Source,
        cluster: u128,
        now: &Observed,
    ) -> Result<(Self, u64), Obstacle> {
        let low = now.offsets.start;
        let high = now.offsets.end;
        let mut resumed = self.clone();
        if self.begin.is_some() {
            resumed.start = now.start.unwrap_or(0);
            resumed.move_to(resumed.start.max(low), 0);
        } else if let Some(evidence) = self.recreation(now) {
            if source.options.on_recreate != Some(OnRecreate::Restart) {
                return Err(Obstacle::Recreated(evidence));
            }
            // A truncated or mirrored topic looks the same, and has messages that are stored already.
            resumed.move_to(low, high);
            resumed.start = 0;
            resumed.last = None;
            resumed.generation = self.generation + 1;
            resumed.history = History::default();
            resumed.settings_since = 0;
            resumed.counted = 0;
        }
        let Offsets {
            next,
            until,
            inherited,
            ..
        } = resumed.offsets;
        // Before cluster version 3, an unread partition of a restored source has offset 0.
        let is_unread = self.cluster != cluster && until == 0;
        let mut lost = if next < low && !is_unread { low.abs_diff(next) } else { 0 };
        if lost > 0 && !source.skip_lost {
            return Err(Obstacle::Lost(next));
        }
        if resumed.settings.is_some() {
            resumed.note_settings(source);
        }
        if self.cluster != cluster {
            resumed.rewind(now);
        } else if lost > 0 {
            resumed.move_to(low, inherited.max(until));
        }
        let from = resumed.offsets.next;
        let since = resumed.settings_since;
        if from < since {
            if !source.skip_lost {
                return Err(Obstacle::Unverifiable(from, since));
            }
            lost += since.abs_diff(from);
            resumed.move_to(since, resumed.offsets.inherited);
            resumed.clock = self.clock;
        }
        resumed.cluster = cluster;
        resumed.begin = None;
        resumed.is_recreated = false;
        resumed.topic_id = now.topic_id.or(self.topic_id);
        Ok((resumed, lost))
    }

    /// Moves back to the newest offset that every restored group is known to have. The groups are from different points in time.
    fn rewind(&mut self, now: &Observed) {
        let (offset, clock) = match self.history.rewind(now.complete_until).unwrap_or_default() {
            certain if now.has_event_key => certain,
            // The earlier messages are stored, and their rows cannot be recognized.
            (offset, _) if self.settings_since > 0 && offset >= self.settings_since => {
                (self.settings_since, ChangeClock::default())
            }
            _ => self.history.rewind(None).unwrap_or_default(),
        };
        self.counted = self.counted.max(self.offsets.next);
        self.move_to(offset.max(self.start).max(now.offsets.start), now.offsets.end);
        self.clock = clock;
        self.capture.rewind(clock);
    }

    /// The evidence that the partition is not the one that was read, if there is any.
    fn recreation(&self, now: &Observed) -> Option<&'static str> {
        let read = self.last.map_or(0, |last| last.offset + 1);
        if self
            .topic_id
            .zip(now.topic_id)
            .is_some_and(|(former, current)| former != current)
        {
            return Some("its ID has changed");
        }
        if read.max(self.offsets.until) > now.offsets.end {
            return Some("it ends before the offset that was reached");
        }
        match self.last.zip(now.last) {
            Some((former, current)) => {
                (former != current).then_some("the last message that was read has changed")
            }
            None => self
                .is_recreated
                .then_some("it ended before the offset that was reached"),
        }
    }

    fn move_to(&mut self, next: i64, inherited: i64) {
        self.offsets = Offsets {
            next,
            until: next,
            messages: 0,
            inherited,
        };
        self.batch = None;
    }
}

fn field<T: FromStr>(mark: &Mark, name: &str) -> Option<T> {
    mark.data.get(name)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use covey_state::rows::source::SourceOptions;

    use super::*;

    const CLUSTER: u128 = 7;

    fn source(skip_lost: bool, on_recreate: Option<OnRecreate>) -> Source {
        Source {
            name: "payments".to_owned(),
            view: "payments".to_owned(),
            from: "kafka://127.0.0.1:1/payments".to_owned(),
            rename: BTreeMap::new(),
            every_micros: 1_000_000,
            skip_lost,
            options: SourceOptions {
                on_recreate,
                ..SourceOptions::default()
            },
        }
    }

    /// A mark of cluster version 2.
    fn released(cluster: u128, batch: Range<i64>) -> Checkpoint {
        let offsets = Offsets {
            next: batch.start,
            until: batch.end,
            messages: batch.end.abs_diff(batch.start),
            inherited: 0,
        };
        Checkpoint::from_mark(&Mark::new(cluster, IngestPosition::Offsets(offsets))).unwrap()
    }

    fn observed(offsets: Range<i64>) -> Observed {
        Observed {
            topic_id: None,
            offsets,
            start: None,
            last: None,
            complete_until: None,
            has_event_key: true,
        }
    }

    /// The next and the inherited offset, and the lost count.
    fn resume(checkpoint: &Checkpoint, source: &Source, now: &Observed) -> Result<(i64, i64, u64), Obstacle> {
        let (resumed, lost) = checkpoint.resume(source, CLUSTER, now)?;
        assert_eq!(Checkpoint::from_mark(&resumed.to_mark()).as_ref(), Some(&resumed));
        Ok((resumed.offsets.next, resumed.offsets.inherited, lost))
    }

    #[test]
    fn released_checkpoint_keeps_its_batch_and_producer_name() {
        let checkpoint = released(CLUSTER, 10..20);
        let (resumed, lost) = checkpoint
            .resume(&source(false, None), CLUSTER, &observed(0..30))
            .unwrap();
        assert_eq!((resumed.unit(3), resumed, lost), ("3".to_owned(), checkpoint, 0));
    }

    #[test]
    fn lost_messages_stop_the_partition_or_are_counted() {
        let checkpoint = released(CLUSTER, 10..20);
        let now = observed(15..30);
        assert_eq!(
            resume(&checkpoint, &source(false, None), &now),
            Err(Obstacle::Lost(10))
        );
        assert_eq!(resume(&checkpoint, &source(true, None), &now), Ok((15, 20, 5)));
        let unread = Checkpoint::unread(CLUSTER, Begin::Earliest);
        assert_eq!(resume(&unread, &source(false, None), &now), Ok((15, 0, 0)));
    }

    #[test]
    fn restored_checkpoint_compares_everything_since_the_start_position() {
        let source = source(false, None);
        let mut checkpoint = released(1, 20..20);
        assert_eq!(resume(&checkpoint, &source, &observed(5..30)), Ok((5, 30, 0)));
        assert_eq!(
            resume(&checkpoint, &source, &observed(25..30)),
            Err(Obstacle::Lost(20))
        );
        assert_eq!(
            resume(&released(1, 0..0), &source, &observed(5..30)),
            Ok((5, 30, 0))
        );
        checkpoint.start = 12;
        assert_eq!(resume(&checkpoint, &source, &observed(5..30)), Ok((12, 30, 0)));
    }

    #[test]
    fn restored_checkpoint_compares_only_the_uncertain_tail() {
        let hour = |number: i64| Timestamp::from_micros(number * 3_600_000_000);
        let restored = |former: u128, at: i64| Observed {
            complete_until: (former == 1).then(|| hour(at)),
            ..observed(5..30)
        };
        let mut source = source(false, None);
        let mut checkpoint = released(1, 20..20);
        checkpoint.note_settings(&source);
        checkpoint.history.record(hour(1), 10, ChangeClock::default());
        checkpoint.history.record(hour(3), 20, ChangeClock::default());
        for (former, at, next) in [(1, 0, 5), (1, 2, 10), (1, 3, 20), (2, 3, 5)] {
            assert_eq!(
                resume(&checkpoint, &source, &restored(former, at)),
                Ok((next, 30, 0))
            );
        }
        let (catching_up, _) = checkpoint.resume(&source, CLUSTER, &restored(1, 2)).unwrap();
        source.rename.insert("amt".to_owned(), "amount".to_owned());
        assert_eq!(resume(&checkpoint, &source, &restored(1, 3)), Ok((20, 30, 0)));
        let without_key = Observed {
            has_event_key: false,
            ..restored(1, 3)
        };
        assert_eq!(resume(&checkpoint, &source, &without_key), Ok((20, 30, 0)));
        for checkpoint in [&checkpoint, &catching_up] {
            source.skip_lost = false;
            assert_eq!(
                resume(checkpoint, &source, &restored(1, 2)),
                Err(Obstacle::Unverifiable(10, 20))
            );
            source.skip_lost = true;
            assert_eq!(resume(checkpoint, &source, &restored(1, 2)), Ok((20, 30, 10)));
        }
    }

    #[test]
    fn recreated_topic_stays_recognized_after_it_has_grown() {
        let stop = source(true, None);
        let restart = source(false, Some(OnRecreate::Restart));
        let mut checkpoint = released(CLUSTER, 20..20);
        assert!(matches!(
            resume(&checkpoint, &stop, &observed(0..5)),
            Err(Obstacle::Recreated(_))
        ));
        checkpoint.is_recreated = true;
        assert!(matches!(
            resume(&checkpoint, &stop, &observed(0..50)),
            Err(Obstacle::Recreated(_))
        ));
        assert_eq!(resume(&checkpoint, &restart, &observed(0..50)), Ok((0, 50, 0)));
        let (restarted, _) = checkpoint.resume(&restart, CLUSTER, &observed(0..50)).unwrap();
        assert_eq!(restarted.unit(3), "3.1");
    }
}
