//! Sources and their ingestion progress.

use covey_state::Timestamp;
use covey_state::source::{Source, SourceRecord};

use crate::v1;
use crate::v1::list_sources_reply::Listed;

impl From<v1::Source> for Source {
    fn from(source: v1::Source) -> Self {
        Self {
            name: source.name,
            view: source.view,
            from: source.from,
            rename: source.rename,
            every_micros: source.every_micros,
            skip_lost: source.skip_lost,
        }
    }
}

impl From<Source> for v1::Source {
    fn from(source: Source) -> Self {
        Self {
            name: source.name,
            view: source.view,
            from: source.from,
            rename: source.rename,
            every_micros: source.every_micros,
            skip_lost: source.skip_lost,
        }
    }
}

impl From<SourceRecord> for Listed {
    fn from(book: SourceRecord) -> Self {
        Self {
            source: Some(book.source.into()),
            rows: book.rows,
            refused: book.refused,
            read_at_micros: book.read_at.map_or(0, Timestamp::micros),
            trouble: book.trouble,
            unreadable: book.unreadable,
        }
    }
}
