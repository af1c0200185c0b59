//! Plans monitors, predictions, labels and alerts; see [`covey_state::monitoring`].

pub(crate) mod alerting;
pub(crate) mod drift;
