//! Named predicates over a whole map that hold after every request.
//!
//! They read the whole map, so they are for tests and for checking a snapshot, not for serving requests. A map belongs to one
//! group; a predicate about records that the group does not hold is trivially true.

mod access;
mod catalog;
mod cluster;
mod comparison;
mod drift;
mod features;
mod labels;
mod projects;
mod registry;
mod requests;
mod sources;
mod split;
mod tracking;
mod work;

use std::fmt;

use covey_state::machine::state_reader::MemoryState;

/// A predicate over a map, with its name.
#[derive(Debug, Clone, Copy)]
pub struct Invariant {
    /// The name used in tests and reports.
    pub name: &'static str,
    /// Describes the first violation it finds.
    pub check: fn(&MemoryState) -> Result<(), String>,
}

/// A predicate that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The predicate's name.
    pub invariant: &'static str,
    /// Describes the violation.
    pub description: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.description)
    }
}

/// Every predicate.
pub const ALL: &[Invariant] = &[
    Invariant {
        name: "ONE_RESPONSE_PER_REQUEST",
        check: requests::one_response_per_request,
    },
    Invariant {
        name: "CLOCK_IS_NOT_BEHIND",
        check: requests::clock_is_not_behind,
    },
    Invariant {
        name: "NODE_IDS_BELOW_NEXT",
        check: cluster::node_ids_below_next,
    },
    Invariant {
        name: "PEER_ADDRESSES_ARE_UNIQUE",
        check: cluster::peer_addresses_are_unique,
    },
    Invariant {
        name: "PLACEMENTS_REFERENCE_EXISTING_NODES",
        check: cluster::placements_reference_existing_nodes,
    },
    Invariant {
        name: "EVERY_GROUP_IS_PLACED",
        check: cluster::every_group_is_placed,
    },
    Invariant {
        name: "UNCREATED_GROUPS_HAVE_ONE_VOTER",
        check: cluster::uncreated_groups_have_one_voter,
    },
    Invariant {
        name: "NAMESPACES_PARTITION_THE_GROUPS",
        check: cluster::namespaces_partition_the_groups,
    },
    Invariant {
        name: "DEPLOYMENTS_RESPECT_REPLICA_COUNT",
        check: cluster::deployments_respect_replica_count,
    },
    Invariant {
        name: "ROLLOUT_VERSIONS_ARE_DISTINCT",
        check: cluster::rollout_versions_are_distinct,
    },
    Invariant {
        name: "VIEW_IDS_BELOW_NEXT",
        check: catalog::view_ids_below_next,
    },
    Invariant {
        name: "VIEWS_MATCH_THEIR_ENTITY",
        check: catalog::views_match_their_entity,
    },
    Invariant {
        name: "SERVICES_LIST_FEATURES_THAT_EXIST",
        check: catalog::services_list_features_that_exist,
    },
    Invariant {
        name: "MONITOR_TARGETS_EXIST",
        check: catalog::monitor_targets_exist,
    },
    Invariant {
        name: "SCHEMA_HEAD_IS_NEWEST",
        check: catalog::schema_head_is_newest,
    },
    Invariant {
        name: "ENTITIES_ARE_IN_THE_SHARD",
        check: split::entities_are_in_the_shard,
    },
    Invariant {
        name: "LATEST_IS_NEWEST_HISTORY",
        check: features::latest_is_newest_history,
    },
    Invariant {
        name: "TILES_EQUAL_HISTORY",
        check: features::tiles_equal_history,
    },
    Invariant {
        name: "EVENTS_COUNT_ONCE",
        check: features::events_count_once,
    },
    Invariant {
        name: "LETTER_COUNTS_MATCH_DEAD_LETTERS",
        check: sources::letter_counts_match_dead_letters,
    },
    Invariant {
        name: "SOURCE_COUNTS_MATCH_MARKS",
        check: sources::source_counts_match_marks,
    },
    Invariant {
        name: "ALIAS_POINTS_TO_A_VERSION",
        check: registry::alias_points_to_a_version,
    },
    Invariant {
        name: "ALIAS_HISTORY_ENDS_AT_THE_ALIAS",
        check: registry::alias_history_ends_at_the_alias,
    },
    Invariant {
        name: "VERSIONS_COUNT_FROM_ONE",
        check: registry::versions_count_from_one,
    },
    Invariant {
        name: "JOB_EPOCHS",
        check: work::job_epochs,
    },
    Invariant {
        name: "ONE_OPEN_PIPELINE_RUN",
        check: work::one_open_pipeline_run,
    },
    Invariant {
        name: "REPORTS_HAVE_WINDOWS",
        check: drift::reports_have_windows,
    },
    Invariant {
        name: "OPEN_WINDOWS_ARE_INDEXED",
        check: drift::open_windows_are_indexed,
    },
    Invariant {
        name: "DRIFT_COUNTS_MATCH_STORED_RECORDS",
        check: drift::drift_counts_match_stored_records,
    },
    Invariant {
        name: "PREDICTIONS_ARE_INDEXED_BY_AGE",
        check: drift::predictions_are_indexed_by_age,
    },
    Invariant {
        name: "PREDICTION_LOG_IS_COMPLETE_AND_EXPIRES",
        check: drift::prediction_log_is_complete_and_expires,
    },
    Invariant {
        name: "LABEL_HISTORIES_ARE_ORDERED_AND_BOUNDED",
        check: labels::label_histories_are_ordered_and_bounded,
    },
    Invariant {
        name: "SCORE_PAIRS_ARE_COUNTED_AND_EXPIRE",
        check: comparison::score_pairs_are_counted_and_expire,
    },
    Invariant {
        name: "OPEN_WORK_IS_INDEXED",
        check: work::open_work_is_indexed,
    },
    Invariant {
        name: "ASSIGNED_ROLES_EXIST",
        check: access::assigned_roles_exist,
    },
    Invariant {
        name: "REFERENCES_STAY_IN_THEIR_PROJECT",
        check: projects::references_stay_in_their_project,
    },
    Invariant {
        name: "GRANTS_NAME_EXISTING_PROJECTS",
        check: projects::grants_name_existing_projects,
    },
    Invariant {
        name: "SECRETS_ARE_UNIQUE",
        check: access::secrets_are_unique,
    },
    Invariant {
        name: "AUDIT_LOG_IS_INTACT",
        check: access::audit_log_is_intact,
    },
    Invariant {
        name: "EXPERIMENTS_ARE_INDEXED_BY_NAME",
        check: tracking::experiments_are_indexed_by_name,
    },
    Invariant {
        name: "RUN_COUNTS_MATCH_PARTS",
        check: tracking::run_counts_match_parts,
    },
    Invariant {
        name: "RUN_INDEX_MATCHES_PARTS",
        check: tracking::run_index_matches_parts,
    },
    Invariant {
        name: "METRICS_SHOW_THEIR_NEWEST_POINT",
        check: tracking::metrics_show_their_newest_point,
    },
];

/// Every predicate that does not hold in `view`.
pub fn violations(view: &MemoryState) -> Vec<Violation> {
    ALL.iter()
        .filter_map(|invariant| {
            let description = (invariant.check)(view).err()?;
            Some(Violation {
                invariant: invariant.name,
                description,
            })
        })
        .collect()
}

/// Fails with a description where a predicate does not hold.
fn ensure(holds: bool, description: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(description()) }
}
