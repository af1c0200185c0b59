//! Failure injection at each durable step. Fail points are process-wide, so each test sets up a scenario, which serializes the
//! tests.

mod commit;
mod encryption;
mod install;
mod isolation;
mod kill;
mod rewrite;
