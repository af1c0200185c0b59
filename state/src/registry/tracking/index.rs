//! The run search index.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::record::Record;
use crate::registry::tracking::{DatasetInput, MetricValue, Run, RunPart};

/// Strings are indexed by a prefix of this many bytes; the search compares the rest.
const TEXT_BYTES_MAX: usize = 100;

/// An indexed value of a run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum IndexValue {
    /// When it began, newest first. Every run has this.
    Started(Reverse<Timestamp>),
    /// The newest value of a metric.
    Metric(String, MetricValue),
    /// A string: its field kind, name and prefix.
    Text(TextField, String, String),
}

/// The kind of an indexed string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TextField {
    /// A parameter.
    Param,
    Tag,
    /// `name`, `status` or `user`.
    Attribute,
    /// `name`, `digest` or `context` of a dataset that it has read.
    Dataset,
}

impl IndexValue {
    /// The index entry for a string.
    pub fn text(field: TextField, name: &str, text: &str) -> Self {
        Self::Text(
            field,
            name.to_owned(),
            text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned(),
        )
    }

    /// The index entries for a run's head.
    pub fn of_head(run: &Run) -> [Self; 4] {
        let text = |name, text| Self::text(TextField::Attribute, name, text);
        [
            Self::Started(Reverse(run.started_at)),
            text("name", &run.name),
            text("user", &run.user),
            text("status", run.status.name()),
        ]
    }

    /// The index entries for any other part of a run.
    pub fn of_part(part: &RunPart, record: &Record) -> Vec<Self> {
        match (part, record) {
            (RunPart::Param(name), Record::Text(text)) => vec![Self::text(TextField::Param, name, text)],
            (RunPart::Tag(name), Record::Text(text)) => vec![Self::text(TextField::Tag, name, text)],
            (RunPart::Metric(name), Record::Point(point)) => vec![Self::Metric(name.clone(), point.value)],
            (RunPart::Dataset(name, digest), Record::DatasetInput(dataset)) => {
                let context = dataset.tags.get(DatasetInput::CONTEXT);
                let texts = [
                    ("name", Some(name)),
                    ("digest", Some(digest)),
                    ("context", context),
                ];
                let text =
                    |(name, text): (&str, Option<&String>)| Some(Self::text(TextField::Dataset, name, text?));
                texts.into_iter().filter_map(text).collect()
            }
            (_, _) => Vec::new(),
        }
    }
}
