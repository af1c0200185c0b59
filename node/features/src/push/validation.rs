//! Validates rows before they are proposed, for callers that must write all of them or none.

use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::rows::checks::row_error;

use super::Prepared;

impl Prepared {
    /// Fails if a row would become a dead letter at time `now`, or deletes an event. The push must not be a bulk push.
    pub fn reject_invalid_rows(&self, now: Timestamp) -> Result<(), Failure> {
        for write in &self.writes {
            let (error_of, metadata) = (row_error(&write.view, now), &write.metadata);
            let rows = write
                .parts
                .iter()
                .flat_map(|part| part.origins.iter().zip(&part.rows));
            for (number, row) in rows {
                let reason = if metadata.deleted.contains(number) {
                    Some("it deletes an event; push it instead".to_owned())
                } else {
                    metadata.faults.get(number).cloned().or_else(|| error_of(row))
                };
                if let Some(reason) = reason {
                    let view = &write.view.definition.name;
                    return Err(Failure::invalid(
                        "rows",
                        format!("row {number}, for view `{view}`: {reason}"),
                    ));
                }
            }
        }
        Ok(())
    }
}
