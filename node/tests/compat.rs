//! The compatibility promise to users of a release: every later release opens its data, a running cluster can be upgraded without
//! losing anything, and programs and scripts that were written for it continue to work.
//!
//! A release consists of two folders. `../shared/compat/<commit>/`, next to the checkout, has its binary, a data directory, and
//! the answers that it gave. `released/<commit>/` in this folder lists its interface and its command line. Every test runs for
//! all folders, so the next release adds two folders and no test. The lists are written on the release's commit with
//!
//! ```text
//! COVEY_RECORD_RELEASE=<commit> cargo test -p covey --test integration release_is_recorded -- --include-ignored
//! ```
//!
//! The Python package of each release is tested by `python/tests/test_releases.py`.

mod answers;
mod archives;
mod changeover;
mod command_line;
mod interface;
mod load;
mod opening;
mod programs;
mod record;
mod release;
mod terminal;
mod world;
