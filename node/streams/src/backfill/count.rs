//! Counts the events that a reconciliation has rebuilt or kept, on the leader of the control group, which then records the result.

use covey_state::catalog::InstalledView;
use covey_state::rows::last_copies::Outcome;
use covey_state::topology::recovery::RecoveryCommand;
use covey_state::{Command, GroupId};
use futures::future::try_join_all;

use super::walk::{Page, Place, first_place, page_records};
use crate::{Error, Groups, read_some};

/// A count in progress. It is not stored, because a split would count events twice.
#[derive(Default)]
pub(super) struct Count {
    /// The stream's groups when it began. It begins again if one splits.
    groups: Vec<GroupId>,
    /// Where each unfinished one continues.
    remaining: Vec<(GroupId, Place)>,
    rebuilt: u64,
    kept: u64,
}

impl Count {
    /// Counts a page of each group, or reports the result at the end. Returns whether it has reported it.
    pub(super) async fn step(
        &mut self,
        groups: &dyn Groups,
        stream: &InstalledView,
        history: u128,
    ) -> Result<bool, Error> {
        let current = groups.sync_catalog().await?.slots().groups(stream.span);
        if self.groups != current {
            *self = Self {
                remaining: current.iter().map(|group| (*group, first_place())).collect(),
                groups: current,
                ..Self::default()
            };
        }
        if self.remaining.is_empty() {
            self.report(groups, stream, history).await?;
            return Ok(true);
        }
        let records = page_records(self.remaining.len());
        let mut reads = Vec::new();
        for (group, from) in &self.remaining {
            reads.push(async move {
                let page = Page::read(groups, *group, stream.id, from.clone(), records).await?;
                let kept = count_kept(groups, stream, &page).await?;
                // A group hides the events of a child before the split is published. This waits for that, so that the count begins again.
                groups.children(*group).await?;
                Ok::<_, Error>((page, kept))
            });
        }
        let pages = try_join_all(reads).await?;
        self.remaining.clear();
        for (page, kept) in pages {
            self.kept += kept;
            for event in &page.events {
                self.rebuilt += u64::from(event.record.outcome() == Some(Outcome::Rebuilt { history }));
            }
            self.remaining.extend(page.next.map(|next| (page.group, next)));
        }
        Ok(false)
    }

    async fn report(&self, groups: &dyn Groups, stream: &InstalledView, history: u128) -> Result<(), Error> {
        let result = RecoveryCommand::Reconciled {
            stream: stream.id,
            history,
            rebuilt: self.rebuilt,
            kept: self.kept,
        };
        groups
            .propose(GroupId::CONTROL, Command::Recover(result.into()))
            .await?;
        let name = &stream.definition.name;
        tracing::info!(stream = %name, count.rebuilt = self.rebuilt, count.kept = self.kept, "reconciled a stream with its views");
        Ok(())
    }
}

/// The number of a page's events whose last version the stream lacks. A partial write does not complete one.
async fn count_kept(groups: &dyn Groups, stream: &InstalledView, page: &Page) -> Result<u64, Error> {
    let candidates = page.events.iter().filter(|it| !it.record.lost().is_empty());
    let mut pending: Vec<_> = candidates.map(|it| it.entity.clone()).collect();
    let mut kept = 0;
    while !pending.is_empty() {
        for event in read_some(groups, stream, &mut pending).await? {
            kept += u64::from(event.kept_row().is_some());
        }
    }
    Ok(kept)
}
