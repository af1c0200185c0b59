//! Proves once that a widely shared handle is `Send` and `Sync`.

/// Implements `Send` and `Sync` for a struct, and fails to compile unless all its fields are listed and have both traits.
///
/// The compiler does not cache its own proof for a type that contains a trait object or a reference. It walks all nested fields again
/// for every future that holds the type, which dominates the compile time of the server crates. An explicit impl ends that walk.
#[macro_export]
macro_rules! thread_safe {
    ($name:ident: $($field:tt),+) => {
        #[allow(unsafe_code, reason = "the compiler checks every field")]
        const _: fn(&$name) = {
            // SAFETY: the closure below requires every field to be `Send`, as the automatic impl would.
            unsafe impl Send for $name {}
            // SAFETY: likewise for `Sync`.
            unsafe impl Sync for $name {}
            fn require<T: Send + Sync>(_: &T) {}
            |value| {
                let $name { $($field: _),+ } = value;
                $(require(&value.$field);)+
            }
        };
    };
}
