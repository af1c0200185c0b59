//! The integration tests of this crate, linked as one binary.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

#[path = "../../formats/tests"]
mod formats {
    #[allow(dead_code, reason = "the harness also serves the other model formats")]
    pub(crate) mod harness;
}
mod hostile;
mod parity;
mod rejections;

use formats::harness;
