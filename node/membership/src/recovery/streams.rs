//! Describes what a recovery will do to each stored stream, and what it has done. Pure.

use std::collections::BTreeSet;

use covey_proto::v1;
use covey_runtime::control::ControlState;
use covey_state::catalog::InstalledView;
use covey_state::catalog::completeness::StreamViews;
use covey_state::{ClusterFeature, GroupId};

/// The streams that have yet to be reconciled with their views, or have been.
pub fn stream_recoveries(catalog: &ControlState) -> Vec<v1::StreamRecovery> {
    let Some(cluster) = catalog.cluster.as_ref().filter(|it| !it.recoveries.is_empty()) else {
        return Vec::new();
    };
    let mut all = Vec::new();
    for stream in StreamViews::all(catalog.views.values()) {
        let recovery = cluster.recoveries.streams.get(&stream.stream.id);
        let incomplete: Vec<_> = stream
            .members()
            .filter_map(|view| incomplete(catalog, view))
            .collect();
        if recovery.is_none() && incomplete.is_empty() {
            continue;
        }
        let result = recovery.and_then(|it| it.result);
        all.push(v1::StreamRecovery {
            stream: name(stream.stream),
            in_progress: stream.awaits_reconciliation(cluster),
            incomplete,
            reconciled_at_micros: result.map_or(0, |it| it.at.micros()),
            rebuilt_events: result.map_or(0, |it| it.rebuilt),
            kept_events: result.map_or(0, |it| it.kept),
            missing_columns: stream.missing_columns(),
        });
    }
    all
}

/// The effect on each stream of recovering the `lost` groups. The `restored` ones among them only await their state from a restore.
pub(super) fn losses(
    catalog: &ControlState,
    lost: &BTreeSet<GroupId>,
    restored: &BTreeSet<GroupId>,
) -> Vec<v1::StreamLoss> {
    let streams = catalog
        .views
        .values()
        .filter(|view| view.definition.stores_stream());
    let streams = streams.map(|stream| catalog.stream_views(stream));
    let affected = streams.filter(|stream| !stream.groups(&catalog.slots).is_disjoint(lost));
    affected
        .map(|stream| loss(catalog, &stream, lost, restored))
        .collect()
}

fn loss(
    catalog: &ControlState,
    stream: &StreamViews<'_>,
    lost: &BTreeSet<GroupId>,
    restored: &BTreeSet<GroupId>,
) -> v1::StreamLoss {
    let groups = |view: &InstalledView| BTreeSet::from_iter(catalog.slots.groups(view.span));
    let own = &groups(stream.stream) & lost;
    let keeping = stream.derived.iter().filter(|view| !groups(view).is_subset(lost));
    let keeping_views: Vec<String> = keeping.map(|view| name(view)).collect();
    let missing_columns = stream.missing_columns();
    let mut columns_at_risk = Vec::new();
    for (column, views) in stream.column_copies() {
        let is_in_some = (1..stream.derived.len()).contains(&views.len());
        let is_safe = own.is_empty() || views.iter().any(|view| groups(view).is_disjoint(lost));
        if is_in_some && !is_safe {
            columns_at_risk.push(column.to_owned());
        }
    }
    let mut incomplete_views = Vec::new();
    for view in stream.members() {
        let falls_behind = !stream.derived.is_empty() && !groups(view).is_disjoint(&(lost - restored));
        if falls_behind || catalog.incomplete_views().contains_key(&view.definition.name) {
            incomplete_views.push(name(view));
        }
    }
    let can_rebuild = catalog.version().supports(ClusterFeature::StreamRecovery);
    v1::StreamLoss {
        stream: name(stream.stream),
        groups: own.iter().map(|group| group.get()).collect(),
        rebuilds_rows: can_rebuild && !stream.derived.is_empty() && missing_columns.is_empty(),
        keeping_views,
        missing_columns,
        columns_at_risk,
        incomplete_views,
    }
}

fn incomplete(catalog: &ControlState, view: &InstalledView) -> Option<v1::stream_recovery::Incomplete> {
    let groups = catalog.incomplete_views().get(&view.definition.name)?;
    Some(v1::stream_recovery::Incomplete {
        view: name(view),
        groups: groups.keys().map(|group| group.get()).collect(),
        since_micros: groups.values().min()?.micros().max(0),
    })
}

fn name(view: &InstalledView) -> String {
    view.definition.name.clone()
}
