//! The compatibility guarantee: every later release opens a release's data, a running cluster can be upgraded without data loss,
//! and existing clients and scripts continue to work.
//!
//! A release consists of two directories. `../shared/compat/<commit>/`, next to the checkout, has its binary, a data directory,
//! and its recorded responses. `released/<commit>/` in this directory lists its gRPC interface and CLI. Every test runs for all
//! releases, so a new release adds two directories and no test. The lists are written on the release's commit with
//!
//! ```text
//! COVEY_RECORD_RELEASE=<commit> cargo test -p covey --test integration release_is_recorded -- --include-ignored
//! ```
//!
//! The Python package of each release is tested by `python/tests/test_releases.py`, and the recorded queries that need
//! Python or an ADBC driver by `python/tests/test_released_data.py`.

mod archives;
mod command_line;
mod fixture;
mod interface;
mod load;
mod record;
mod regressions;
mod release;
mod responses;
mod rollback;
mod rolling_upgrade;
