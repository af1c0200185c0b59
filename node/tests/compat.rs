//! The compatibility guarantee: every later release opens a release's data, a running cluster can be upgraded without data loss,
//! and existing clients and scripts continue to work.
//!
//! A release consists of two directories. The repository's `compat/<commit>/` has its stored data and its recorded responses, and
//! `released/<commit>/` in this directory lists its gRPC interface and CLI. Every test runs for all releases, so a new release adds
//! two directories and no test. `compat/README.md` explains how to record one.
//!
//! Only the tests marked `needs releases` run a released binary, which `make released-binaries` builds.
//!
//! The Python package of each release is tested by `python/tests/compat/test_releases.py`, and the recorded queries that need
//! Python or an ADBC driver by `python/tests/compat/test_released_data.py`.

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
