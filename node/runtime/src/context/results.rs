//! A node-local cache for results that are expensive to compute, such as the live quality of finished windows.
//!
//! The cache only limits their size. Its users decide whether an entry is still valid.

use std::any::Any;
use std::sync::Arc;

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

/// The maximum total size of the entries.
const CACHE_BYTES_MAX: u64 = 32 << 20;
/// The expected number of entries, which sizes the eviction history.
const ENTRIES_EXPECTED: usize = 4_096;
/// The bookkeeping per entry.
const ENTRY_BYTES: u64 = 256;

/// A result and its size.
type Entry = (Arc<dyn Any + Send + Sync>, u64);

/// Results of any type, by key.
pub struct ResultCache(Mutex<Cache<String, Entry, EntryBytes>>);

#[derive(Clone)]
struct EntryBytes;

impl ResultCache {
    /// The result under `key`, if it is cached and has this type.
    pub fn get<T: Any + Send + Sync>(&self, key: &str) -> Option<Arc<T>> {
        let cache = self.0.lock();
        let (result, _) = cache.get(key)?;
        Arc::clone(result).downcast().ok()
    }

    /// Caches a result that occupies `bytes`, evicting others if necessary.
    pub fn insert<T: Any + Send + Sync>(&self, key: String, result: Arc<T>, bytes: usize) {
        let entry: Entry = (result, bytes as u64);
        let mut cache = self.0.lock();
        cache.insert(key, entry);
    }
}

impl Default for ResultCache {
    fn default() -> Self {
        let cache = Cache::with_weighter(ENTRIES_EXPECTED, CACHE_BYTES_MAX, EntryBytes);
        Self(Mutex::new(cache))
    }
}

impl Weighter<String, Entry> for EntryBytes {
    fn weight(&self, key: &String, (_, bytes): &Entry) -> u64 {
        ENTRY_BYTES + key.len() as u64 + bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_returns_results_by_type_and_stays_within_its_size() {
        let cache = ResultCache::default();
        cache.insert("a".to_owned(), Arc::new(7_u32), 4);
        assert_eq!(cache.get::<u32>("a").as_deref(), Some(&7));
        assert!(cache.get::<u64>("a").is_none());
        for number in 0..100_u32 {
            cache.insert(number.to_string(), Arc::new(number), 1 << 20);
        }
        let cached = (0..100).filter(|number| cache.get::<u32>(&number.to_string()).is_some());
        assert!((1..32).contains(&cached.count()));
    }
}
