//! The crate's error type.

use covey_state::Rejection;

/// Why a step of a derivation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A group rejected a command or a read, and nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Any other failure of [`crate::Groups`], such as a timeout. A command may or may not have been applied.
    #[error(transparent)]
    Io(Box<dyn std::error::Error + Send + Sync>),
    /// The groups did not agree with the catalog before the deadline.
    #[error("a view of the stream, which is being changed, is not available now; try again")]
    ViewChanging,
    /// The versions of one event do not fit in a command.
    #[error("the versions of an event are too large for view `{view}`")]
    TooLarge { view: String },
    /// The catalog has a derived view that does not match its stream.
    #[error("stream `{stream}` lacks `{field}`")]
    MissingField { stream: String, field: String },
}
