//! Declares `Send` and `Sync` for widely used handles, to save compile time.
//!
//! The compiler derives these traits by walking every type that a handle contains, and repeats the walk for each future that
//! holds the handle. With an explicit implementation it walks once, in the assertion below.

/// Implements `Send` and `Sync` for a struct with one field. Fails to compile unless that field has both.
#[macro_export]
macro_rules! declare_thread_safe {
    ($handle:ident, $field:tt) => {
        #[allow(unsafe_code, reason = "restates what the compiler would derive")]
        const _: () = {
            fn assert_thread_safe(_: impl Send + Sync) {}
            let _: fn($handle) = |$handle { $field: content }| assert_thread_safe(content);
            // SAFETY: the exhaustive pattern above proves that the only field is `Send` and `Sync`.
            unsafe impl Send for $handle {}
            // SAFETY: as above.
            unsafe impl Sync for $handle {}
        };
    };
}
