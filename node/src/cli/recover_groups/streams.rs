//! What `covey recover groups` says about stored streams.

use covey_proto::v1::StreamLoss;
use covey_state::{ClusterFeature, ClusterVersion};
use serde_json::{Value as Json, json};

pub(super) fn to_json(loss: &StreamLoss) -> Json {
    json!({
        "stream": loss.stream,
        "groups": group_names(loss),
        "keeping_views": loss.keeping_views,
        "rebuilds_rows": loss.rebuilds_rows,
        "missing_columns": loss.missing_columns,
        "columns_at_risk": loss.columns_at_risk,
        "incomplete_views": loss.incomplete_views,
    })
}

/// The effect of a recovery on a stream, one statement per line.
pub(super) fn describe(loss: &StreamLoss, version: ClusterVersion) -> String {
    let mut lines = vec![format!("stream `{}`:", loss.stream)];
    let groups = group_names(loss).join(", ");
    if !loss.keeping_views.is_empty() {
        let views = quoted(&loss.keeping_views);
        lines.push(format!("kept: the events of {views} in the other groups"));
    }
    if loss.groups.is_empty() {
        lines.push("lost: nothing, because its views receive their events from the stream again".to_owned());
    } else if version.lacks(ClusterFeature::StreamRecovery) {
        lines.push(format!(
            "not rebuilt: its rows in {groups}, until `covey upgrade finalize`; only the views that have those events keep them"
        ));
        lines.push(format!(
            "lost: the events that had no copy outside the lost groups, and the corrections and deletions that {groups} lacks"
        ));
    } else {
        lines.extend(rebuilding(loss, &groups));
        lines.push(
            "lost: the events, corrections and deletions whose every copy was in a lost group".to_owned(),
        );
    }
    if !loss.incomplete_views.is_empty() {
        let views = quoted(&loss.incomplete_views);
        let reads = if version.supports(ClusterFeature::StreamRecovery) {
            "where linearizable reads wait"
        } else {
            "which reads report only until those are repaired"
        };
        lines.push(format!(
            "incomplete meanwhile: {views} in the lost groups, {reads}"
        ));
    }
    lines.join("\n  ")
}

fn rebuilding(loss: &StreamLoss, groups: &str) -> Vec<String> {
    let mut lines = Vec::new();
    if loss.keeping_views.is_empty() {
        return lines;
    }
    let remedy = "stay in the views whose keys and columns are known, until you push them again";
    if !loss.rebuilds_rows {
        let columns = quoted(&loss.missing_columns);
        lines.push(format!(
            "not rebuilt: its rows in {groups}, because no view has {columns}; those events {remedy}"
        ));
        return lines;
    }
    lines.push(format!(
        "rebuilt: its rows in {groups}, from the views, which together have every column"
    ));
    if !loss.columns_at_risk.is_empty() {
        let columns = quoted(&loss.columns_at_risk);
        lines.push(format!(
            "not rebuilt: the events that have lost every copy of one of {columns}; they {remedy}"
        ));
    }
    lines
}

fn group_names(loss: &StreamLoss) -> Vec<String> {
    loss.groups.iter().map(|group| format!("g{group}")).collect()
}

fn quoted(names: &[String]) -> String {
    format!("`{}`", names.join("`, `"))
}
