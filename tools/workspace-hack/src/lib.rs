//! An empty crate that depends on every third-party library of the core build.
//!
//! Cargo resolves features for the selected packages only. Every crate has this one as a dev-dependency, so `cargo test -p NAME` resolves
//! the same features as `cargo test --workspace` and reuses its artifacts. Release builds do not include it.
