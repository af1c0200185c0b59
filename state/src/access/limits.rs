//! Per-caller rate limits and storage quotas.

use minicbor::{Decode, Encode};

/// Limits for each caller with a role. `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct Limits {
    /// Requests per second, per node.
    #[n(0)]
    pub requests_per_second: Option<u64>,
    /// Bytes received and sent per second, per node.
    #[n(1)]
    pub bytes_per_second: Option<u64>,
    /// In-flight requests, per node.
    #[n(2)]
    pub in_flight: Option<u64>,
    /// Pushed rows still retained, cluster-wide: see [`crate::Key::StoredRows`].
    #[n(3)]
    pub stored_rows: Option<u64>,
}

impl Limits {
    /// Whether no limit is set.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Combines the limits of two roles, taking the more permissive value of each.
    #[must_use]
    pub fn most_permissive(self, other: Self) -> Self {
        let higher = |one: Option<u64>, other: Option<u64>| Some(one?.max(other?));
        Self {
            requests_per_second: higher(self.requests_per_second, other.requests_per_second),
            bytes_per_second: higher(self.bytes_per_second, other.bytes_per_second),
            in_flight: higher(self.in_flight, other.in_flight),
            stored_rows: higher(self.stored_rows, other.stored_rows),
        }
    }

    pub const fn named(self) -> [(&'static str, Option<u64>); 4] {
        [
            ("requests_per_second", self.requests_per_second),
            ("bytes_per_second", self.bytes_per_second),
            ("in_flight", self.in_flight),
            ("stored_rows", self.stored_rows),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combining_roles_takes_the_higher_value_of_each_limit() {
        let one = Limits {
            requests_per_second: Some(10),
            bytes_per_second: Some(1_000),
            in_flight: None,
            stored_rows: Some(7),
        };
        let other = Limits {
            requests_per_second: Some(20),
            bytes_per_second: None,
            in_flight: Some(3),
            stored_rows: Some(5),
        };
        let both = Limits {
            requests_per_second: Some(20),
            stored_rows: Some(7),
            ..Limits::default()
        };
        assert_eq!(one.most_permissive(other), both);
        assert!(one.most_permissive(Limits::default()).is_none());
    }
}
