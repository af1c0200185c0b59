//! What happens when a durable step fails. Fail points belong to the whole process, so each test sets up a scenario,
//! which keeps the others waiting.

mod commit;
mod encryption;
mod install;
mod isolation;
mod kill;
mod rewrite;
