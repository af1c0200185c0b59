//! Checks how the traffic per operation grows with the cluster.

use covey_sim::traffic::{Cost, measure};

fn cost(costs: &[Cost], operation: &str) -> Cost {
    *costs.iter().find(|cost| cost.operation == operation).unwrap()
}

#[test]
fn only_catalog_changes_cost_more_in_a_larger_cluster() {
    let small = measure(3).unwrap();
    let large = measure(12).unwrap();
    let growth = |operation| cost(&large, operation).bytes / cost(&small, operation).bytes;
    // The 256-byte entry goes to the leader and to two followers.
    assert!(cost(&small, "write").bytes > 3.0 * 256.0, "{small:?}");
    for operation in ["write", "linearizable-read"] {
        assert!(growth(operation) < 1.5, "{small:?} {large:?}");
    }
    // It goes to 11 other nodes instead of 2.
    assert!(
        (4.0..7.0).contains(&growth("catalog-change")),
        "{small:?} {large:?}"
    );
}

#[test]
fn cluster_without_three_voters_is_rejected() {
    let error = measure(2).unwrap_err().to_string();
    assert_eq!(error, "nodes = 2, it must be from 3 to 256");
}
