//! `covey job` output for script and container jobs.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_json, print_line, timestamp_json};
use covey_client::Client;
use covey_proto::v1;
use covey_state::time_span::format_time_span;

use super::state_text;

/// Prints the tail of the job's output.
pub(super) async fn logs(client: &Client, id: String, output: Output) -> Result<(), CliError> {
    let log = client.training().get_job_log(v1::GetJobRequest { id }).await?;
    let text = log.into_inner().text;
    match output {
        Output::Json => print_json(&serde_json::json!({ "text": text })),
        Output::Table => text.lines().for_each(print_line),
    }
    Ok(())
}

/// The attributes of such a job.
pub(super) fn card(job: &v1::Job, program: &v1::Program, output: Output) -> Card {
    let card = Card::default()
        .with("job", job.id.clone())
        .with("state", state_text(job))
        .with("reason", job.reason.clone())
        .with("image", program.image.clone())
        .with("command", program.command.clone())
        .with("files", program.files.keys().cloned().collect::<Vec<_>>())
        .with("memory", program.memory_bytes())
        .with("cpus", program.processors())
        .with("time", format_time_span(program.time_micros()))
        .with("network", program.network.clone())
        .with("role", program.role.clone())
        .with("node", job.coordinator.clone())
        .with("attempt", job.epoch)
        .with("submitted", timestamp_json(job.submitted_at_micros))
        .with("updated", timestamp_json(job.updated_at_micros))
        .with("submitted by", job.submitted_by.clone())
        .with("owner", job.owner.clone());
    match output {
        // JSON also keeps the released name of `cpus`.
        Output::Json => card.with("processors", program.processors()),
        Output::Table => card,
    }
}
