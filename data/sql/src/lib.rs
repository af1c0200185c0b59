//! Reads and writes databases through ADBC drivers, which are shared libraries that are loaded on first use.
//!
//! Driver calls block, and some cannot be interrupted. Each session therefore has a thread that owns its connection. When a call
//! times out, the session cancels it and returns without waiting for the thread.

mod connection;
mod driver;
mod errors;
mod session;

/// Makes databases available to this process.
pub fn register() {
    covey_sources::database::register(&session::Adbc);
}
