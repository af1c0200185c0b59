//! Records when and how a file was read, and decides from that whether its checkpoint holds after a restore or a recovery.
//!
//! Invariant: a file is read again only if its rows may be missing and it would give the same rows as before.

use covey_runtime::group_client::encode;
use covey_state::rows::source::{IngestPosition, Mark};
use covey_state::{Digest, Timestamp};

use crate::sources::session::{IngestSession, complete_until};

/// The data of a mark: when all rows of the file were stored, in Unix microseconds.
const READ_AT: &str = "read_at";
/// The data of a mark: a digest of what decoded the file's rows.
const DECODED_BY: &str = "decoded_by";
/// Replaces that digest if a file has rows that were decoded in several ways.
const MIXED: &str = "mixed";

/// What to do with the checkpoint of a file that an earlier history has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Inherited {
    /// Every group has its rows.
    Keep,
    /// Some rows may be missing, and the stored ones can be recognized.
    Reread,
    /// Some rows may be missing, but reading it again would count the others twice.
    KeepAndWarn,
}

/// The marks of one poll.
pub(super) struct Provenance<'a> {
    session: &'a IngestSession,
    decoding: String,
}

impl<'a> Provenance<'a> {
    pub(super) fn new(session: &'a IngestSession) -> Self {
        let source = &session.record.source;
        let views = [&session.view].into_iter().chain(&session.members);
        let columns = views.flat_map(|view| &view.definition.columns);
        let columns: Vec<_> = columns.map(|it| (&it.name, it.data_type)).collect();
        let digest = Digest::of(&encode(&(&source.rename, &source.options.file_options, columns)));
        Self {
            session,
            decoding: digest.to_string().chars().take(16).collect(),
        }
    }

    /// The mark of a file version whose rows have just been stored.
    pub(super) fn read(&self, version: &str) -> Mark {
        self.mark(version, &self.decoding)
    }

    /// The mark of a file version that has the rows of the files with these marks.
    pub(super) fn derived(&self, version: &str, inputs: &[&Mark]) -> Mark {
        let is_same = inputs.iter().all(|mark| self.is_decoded_alike(mark));
        self.mark(version, if is_same { &self.decoding } else { MIXED })
    }

    /// Decides about a mark of an earlier history.
    pub(super) fn decide(&self, mark: &Mark) -> Inherited {
        let stamped = mark.data.get(READ_AT).and_then(|micros| micros.parse().ok());
        let read_at = stamped
            .map(Timestamp::from_micros)
            .or(self.session.record.read_at);
        let until = complete_until(&self.session.context, mark.cluster);
        match read_at.zip(until) {
            Some((read_at, until)) if read_at <= until => Inherited::Keep,
            _ if self.is_decoded_alike(mark) => Inherited::Reread,
            _ => Inherited::KeepAndWarn,
        }
    }

    /// An inherited mark, for the current history.
    pub(super) fn adopt(&self, mark: &Mark) -> Mark {
        Mark {
            cluster: self.session.cluster,
            ..mark.clone()
        }
    }

    fn is_decoded_alike(&self, mark: &Mark) -> bool {
        if let Some(decoding) = mark.data.get(DECODED_BY) {
            return *decoding == self.decoding;
        }
        let record = &self.session.record;
        let mut views = [&self.session.view].into_iter().chain(&self.session.members);
        record.status.declared_index <= record.id && views.all(|view| view.schema_version == 1)
    }

    fn mark(&self, version: &str, decoding: &str) -> Mark {
        let mut mark = self.session.checkpoint(IngestPosition::File(version.to_owned()));
        if self.session.has_provenance() {
            let now = self.session.context.clock.now().micros();
            mark.data.insert(READ_AT.to_owned(), now.to_string());
            mark.data.insert(DECODED_BY.to_owned(), decoding.to_owned());
        }
        mark
    }
}
