//! Limits and validators that `covey-plan` enforces, and that nodes also check before they propose a command.
//!
//! They decide log entries, so a change must be gated on the cluster version.

mod field;
mod limits;

pub use self::field::{
    NAME_LENGTH_MAX, TEXT_BYTES_MAX, abbreviate, check_column_name, check_field_name, check_finite,
    check_key_name, check_label, check_limit, check_name, check_object_name, check_text, check_token,
    conflict, ensure, invalid, is_label, wrong_state,
};
pub use self::limits::{
    BATCH_CHUNKS_MAX, CHECKPOINT_BYTES_MAX, FILE_PARTS_MAX, FLUSH_DAYS_MAX, LABELS_MAX, OBSERVATIONS_MAX,
    PREDICTIONS_MAX, ROWS_MAX,
};
