//! Black-box tests of the state machine: requests in, responses and a map out.
//!
//! `laws`, `windows`, `drift` and `placement` test properties over all inputs, `rejections` the response to each invalid input, and
//! `access` and `audit` authorization and auditing. `golden` records whole scenarios as readable traces. `formats` holds bytes
//! from earlier releases, which must stay readable.

mod access;
mod alerts;
mod audit;
mod difference;
mod drift;
mod erasure;
mod events;
mod formats;
mod generated;
mod golden;
mod retention;
mod laws;
mod loads;
mod mirrors;
mod deduplication;
mod placement;
mod custom_jobs;
mod protection;
mod rejections;
mod dry_run;
mod replication;
mod rollouts;
mod samples;
mod restore;
mod prediction_log;
mod serving_nodes;
mod sources;
mod stored_rows;
mod tracking;
mod windows;
mod world;
