//! Node-wide state whose type belongs to a higher layer.

use std::any::Any;
use std::sync::OnceLock;

/// One value, created on first use.
#[derive(Default)]
pub struct Extension(OnceLock<Box<dyn Any + Send + Sync>>);

impl Extension {
    /// The value.
    ///
    /// # Panics
    /// If it was first used with another type.
    pub fn get<T: Any + Default + Send + Sync>(&self) -> &T {
        let value = self.0.get_or_init(|| Box::new(T::default()));
        value.downcast_ref().expect("an extension has one type")
    }
}
