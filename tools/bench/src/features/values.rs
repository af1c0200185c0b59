//! The feature values stored in every system.

/// Features per entity.
pub(super) const COLUMNS: usize = 50;
/// The number of entities.
pub(super) const ENTITIES: u64 = 10_000;

/// An entity's unique feature values. They are exact in decimal, because not every system parses other floats losslessly.
#[allow(clippy::cast_precision_loss, reason = "both terms are exact in an f64")]
pub(super) fn entity_values(entity: u64) -> [f64; COLUMNS] {
    std::array::from_fn(|column| {
        let mixed = (entity + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (column % 20);
        (mixed % 1_000_003) as f64 / 8.0 + column as f64
    })
}

/// The name of a feature column.
pub(super) fn name(column: usize) -> String {
    format!("f{column}")
}

/// The entities of a request. Nearby requests use different entities.
pub(super) fn entities(request: u64, count: usize) -> impl Iterator<Item = u64> {
    let first = request.wrapping_mul(count as u64);
    (first..first + count as u64).map(|number| number.wrapping_mul(7_919) % ENTITIES)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn entities_in_a_request_have_distinct_values() {
        let entities: Vec<u64> = entities(3, 100).collect();
        let numbers: BTreeSet<u64> = entities
            .iter()
            .map(|entity| entity_values(*entity)[0].to_bits())
            .collect();
        assert_eq!(numbers.len(), 100);
    }
}
