//! Why a model file was refused.

/// The result of every fallible function of this crate.
pub type Result<T> = std::result::Result<T, ImportError>;

/// A refusal. The same file is refused in the same words everywhere.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ImportError {
    /// The content is of no known format.
    #[error("the file is no model of XGBoost, LightGBM, CatBoost or ONNX: {0}")]
    UnknownFormat(String),
    /// The file is damaged, or not as its library writes it.
    #[error("{place} of the {format} model: {reason}")]
    Broken {
        /// The format.
        format: &'static str,
        /// The field or line, for instance `tree 12, node 3`.
        place: String,
        /// What is wrong with which value.
        reason: String,
    },
    /// The format allows it and this crate cannot compute it.
    #[error("{format} models with {what} cannot be served yet")]
    Unsupported {
        /// The format.
        format: &'static str,
        /// The feature by the name that the library gives it.
        what: String,
    },
    /// A named limit was passed.
    #[error("the model has {actual} {what}; at most {limit} are served")]
    Limit {
        /// What there is too much of.
        what: &'static str,
        /// How much there is.
        actual: u64,
        /// The limit.
        limit: u64,
    },
    /// The file does not have what exact explanations need.
    #[error("this {format} model cannot be explained: {reason}")]
    Unexplained {
        /// The format.
        format: &'static str,
        /// What is missing, or which part of the model has no explanation.
        reason: String,
    },
    /// The rows to score do not fit the model.
    #[error(transparent)]
    Rows(#[from] covey_ml::Error),
}

/// Why a model of Covey was not written as one of another library.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("a model of `{algorithm}` cannot be written for {library}: only {written} can")]
pub struct ExportError {
    /// The algorithm.
    pub algorithm: &'static str,
    /// Who would read it.
    pub library: &'static str,
    /// What can be written.
    pub written: &'static str,
}

/// The longest place and reason, in characters. What a file names can be of any length.
const PLACE_MAX: usize = 80;
const REASON_MAX: usize = 240;

impl ImportError {
    /// The same refusal without the ends of very long words.
    pub(crate) fn shortened(self) -> ImportError {
        match self {
            ImportError::Broken {
                format,
                place,
                reason,
            } => ImportError::Broken {
                format,
                place: start(place, PLACE_MAX),
                reason: start(reason, REASON_MAX),
            },
            ImportError::Unsupported { format, what } => ImportError::Unsupported {
                format,
                what: start(what, REASON_MAX),
            },
            other => other,
        }
    }
}

fn start(text: String, most: usize) -> String {
    match text.char_indices().nth(most) {
        None => text,
        Some((end, _)) => format!("{} …", &text[..end]),
    }
}
