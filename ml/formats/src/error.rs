//! Model import and export errors.

/// The result of every fallible function of this crate.
pub type Result<T> = std::result::Result<T, ImportError>;

/// An import error. The message is deterministic for a given file.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ImportError {
    /// The format is not recognized.
    #[error("the file is not an XGBoost, LightGBM, CatBoost or ONNX model: {0}")]
    UnknownFormat(String),
    /// The file is corrupt or malformed.
    #[error("{place} of the {format} model: {reason}")]
    Corrupt {
        format: &'static str,
        /// The field or line, for instance `tree 12, node 3`.
        place: String,
        /// The offending value and why it is invalid.
        reason: String,
    },
    /// The model is valid but uses an unsupported feature.
    #[error("{format} models with {what} cannot be served yet")]
    Unsupported {
        format: &'static str,
        /// The library's name for the feature.
        what: String,
    },
    /// The model has a neural network layer, and no layer compiler is registered.
    #[error(
        "the model uses the ONNX operator {operator}, but this build of Covey has no neural network support: install a \
         release package, or build with `make build` (Cargo feature `neural`)"
    )]
    NeuralUnavailable {
        /// The layer's operator type.
        operator: String,
    },
    /// A limit was exceeded.
    #[error("the model has {actual} {what}; at most {limit} are served")]
    Limit {
        /// The quantity being limited.
        what: &'static str,
        /// Its actual value.
        actual: u64,
        limit: u64,
    },
    /// The file lacks the data needed for exact explanations.
    #[error("this {format} model cannot be explained: {reason}")]
    Unexplained {
        format: &'static str,
        /// What is missing, or which part of the model has no explanation.
        reason: String,
    },
    /// The rows to score do not fit the model.
    #[error(transparent)]
    Rows(#[from] covey_ml::Error),
}

/// A Covey model cannot be exported to the requested format.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("a `{algorithm}` model cannot be exported to {library}: only {written} can")]
pub struct ExportError {
    pub algorithm: &'static str,
    /// The target library.
    pub library: &'static str,
    /// The models that can be exported.
    pub written: &'static str,
}

/// Maximum location and reason lengths in characters, because names in a file can be arbitrarily long.
const LOCATION_MAX: usize = 80;
const REASON_MAX: usize = 240;

impl ImportError {
    /// Truncates overlong strings in the error.
    pub(crate) fn truncated(self) -> ImportError {
        match self {
            ImportError::Corrupt {
                format,
                place,
                reason,
            } => ImportError::Corrupt {
                format,
                place: truncate(place, LOCATION_MAX),
                reason: truncate(reason, REASON_MAX),
            },
            ImportError::Unsupported { format, what } => ImportError::Unsupported {
                format,
                what: truncate(what, REASON_MAX),
            },
            other => other,
        }
    }
}

fn truncate(text: String, limit: usize) -> String {
    match text.char_indices().nth(limit) {
        None => text,
        Some((end, _)) => format!("{} …", &text[..end]),
    }
}
