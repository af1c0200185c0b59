//! Combines the rows that several views have for one group into few log entries. Pure.

use std::collections::BTreeMap;

use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::{DerivedRows, StreamCommand};
use covey_state::{ClusterFeature, ClusterVersion, GroupId};

use crate::projection::COMMAND_BYTES_MAX;

/// The rows of one entry. Each part is for another view.
#[derive(Default)]
struct Bundle(Vec<DerivedRows>);

impl Bundle {
    fn has_room_for(&self, rows: &DerivedRows) -> bool {
        let parts = || self.0.iter().chain([rows]);
        self.0.iter().all(|it| it.view != rows.view)
            && parts().map(|it| it.states.len()).sum::<usize>() <= ROWS_MAX
            && parts().map(bytes).sum::<usize>() <= COMMAND_BYTES_MAX
    }

    fn into_command(mut self) -> StreamCommand {
        if self.0.len() == 1 {
            StreamCommand::Derive(Box::new(self.0.remove(0)))
        } else {
            StreamCommand::DeriveAll(self.0)
        }
    }
}

/// The approximate size of rows in an entry.
pub(super) fn bytes(rows: &DerivedRows) -> usize {
    rows.rows.0.len() + size_of_val(rows.states.as_slice())
}

/// The commands for these rows, by group. Those of a view keep their order.
pub(super) fn commands(
    version: ClusterVersion,
    parts: Vec<(GroupId, DerivedRows)>,
) -> Vec<(GroupId, StreamCommand)> {
    let combines = version.supports(ClusterFeature::CombinedDerivations);
    let mut by_group = BTreeMap::<GroupId, Vec<Bundle>>::new();
    for (group, rows) in parts {
        let bundles = by_group.entry(group).or_default();
        match bundles.last_mut() {
            Some(last) if combines && last.has_room_for(&rows) => last.0.push(rows),
            _ => bundles.push(Bundle(vec![rows])),
        }
    }
    let mut commands = Vec::new();
    for (group, bundles) in by_group {
        commands.extend(bundles.into_iter().map(|it| (group, it.into_command())));
    }
    commands
}

#[cfg(test)]
mod tests {
    use covey_state::ViewId;
    use covey_state::rows::columnar_push::PackedRows;
    use covey_state::rows::derivation::LogTime;

    use super::*;

    /// The group and the views of each command, for parts with a group, a view and a number of rows.
    fn bundled(version: ClusterVersion, parts: &[(u64, u32, usize)]) -> Vec<(u64, Vec<u32>)> {
        let part = |&(group, view, rows): &(u64, u32, usize)| {
            let rows = DerivedRows {
                view: ViewId::new(view),
                schema_version: 1,
                catalog: LogTime::default(),
                rows: PackedRows(Vec::new()),
                deleted: [].into(),
                states: vec![LogTime::default(); rows],
                deletions: None,
            };
            (GroupId::new(group), rows)
        };
        let views = |command: &StreamCommand| command.derived().iter().map(|it| it.view.get()).collect();
        let commands = commands(version, parts.iter().map(part).collect());
        commands
            .iter()
            .map(|(group, it)| (group.get(), views(it)))
            .collect()
    }

    #[test]
    fn a_group_gets_one_command_for_all_views() {
        let parts = [(1, 7, 5), (2, 7, 5), (1, 8, 5), (2, 8, 5), (1, 9, 5)];
        assert_eq!(
            bundled(ClusterVersion::V5, &parts),
            [(1, vec![7, 8, 9]), (2, vec![7, 8])]
        );
        assert_eq!(bundled(ClusterVersion::V4, &parts).len(), 5);
    }

    #[test]
    fn a_command_has_each_view_once_and_limited_rows() {
        let parts = [(1, 7, 5), (1, 7, 5), (1, 8, ROWS_MAX - 5), (1, 9, 1)];
        let expected = [(1, vec![7]), (1, vec![7, 8]), (1, vec![9])];
        assert_eq!(bundled(ClusterVersion::V5, &parts), expected);
    }
}
