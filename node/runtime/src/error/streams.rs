//! Conversions from and to the errors of [`covey_streams`]. A failure that passes through that crate comes back unchanged.

use covey_streams::Error;

use super::Failure;

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Rejected(rejection) => Self::Rejected(rejection),
            other => Self::Io(Box::new(other)),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        const WHAT: &str = "deriving a view";
        match error {
            Error::Rejected(rejection) => Self::Rejected(rejection),
            Error::Io(source) => match source.downcast::<Self>() {
                Ok(failure) => *failure,
                Err(source) => Self::internal(WHAT, source),
            },
            Error::ViewChanging => Self::unavailable("a view of the stream, which is being changed,"),
            Error::TooLarge { .. } => Self::invalid("rows", error.to_string()),
            Error::MissingField { .. } => Self::internal(WHAT, error),
        }
    }
}
