//! Black-box tests of the state machine: requests in, responses and a map out.
//!
//! `laws`, `windows`, `drift` and `placement` test properties over all inputs, `rejections` the response to each invalid input, and
//! `access` and `audit` authorization and auditing. `golden` records whole scenarios as readable traces. `formats` holds bytes
//! from earlier releases, which must stay readable.

mod access;
mod alerts;
mod approvals;
mod audit;
mod backups;
mod builds;
mod columnar_pushes;
mod combined;
mod completeness;
mod custom_jobs;
mod dead_letters;
mod deduplication;
mod difference;
mod drift;
mod dry_run;
mod erasure;
mod erasure_jobs;
mod event_order;
mod event_rules;
mod events;
mod evolution;
mod formats;
mod gates;
mod generated;
mod golden;
mod hot_windows;
mod labels;
mod last_copies;
mod laws;
mod lifecycle;
mod lineage;
mod loads;
mod mirrors;
mod outbox;
mod owners;
mod partial;
mod placement;
mod prediction_log;
mod projects;
mod protection;
mod rejections;
mod replacement;
mod replication;
mod residency;
mod restore;
mod retention;
mod retraining;
mod rollouts;
mod samples;
mod score_pairs;
mod sequence_claims;
mod serving_nodes;
mod skips;
mod sources;
mod splits;
mod stored_rows;
mod suppression;
mod tracking;
mod windows;
mod world;
mod writes;
