//! Points in the code at which a test can simulate a power failure.

/// Aborts the process, like a power failure, if a test has enabled the point.
#[macro_export]
macro_rules! crash_point {
    ($point:literal) => {
        fail::fail_point!($point, |_| {
            #[allow(
                clippy::disallowed_methods,
                reason = "simulates a crash, not a graceful shutdown"
            )]
            std::process::abort();
        })
    };
}
