//! What a prediction leaves behind: entries in the prediction log, and recorded events.

pub(crate) mod log_entry;
pub(crate) mod logged_inputs;
pub(crate) mod logged_vectors;
pub(crate) mod receipt_keys;
pub(crate) mod record;
