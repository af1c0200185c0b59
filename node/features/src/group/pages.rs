//! Scans the entities that a group owned at a log index, wherever splits have moved them since.
//!
//! Invariant: each row is returned once, and the rows of one entity keep their order. A child continues at its parent's cursor.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::last_cut;
use covey_state::{ClusterFeature, GroupId, Rejection};

use super::bulk::{BulkQuery, BulkReply, ExampleOutput};
use super::{Bounds, Query, Reply, SpinePage, SpineRows, run_query};

/// The remaining pages of a scan.
pub struct Pages {
    /// The pinned log index, which precedes all the cuts that the scan follows.
    index: u64,
    /// The unfinished groups, with the current one last.
    pending: Vec<Cursor>,
}

struct Cursor {
    group: GroupId,
    /// The children of the cuts up to this log index are scanned separately.
    cuts_through: u64,
    /// The query for the group's next page.
    query: Query,
}

impl Pages {
    /// A scan that starts with `query`, in a group with its index from [`crate::snapshot::pin`].
    pub fn new((group, index): (GroupId, u64), query: Query) -> Self {
        let pending = vec![Cursor {
            group,
            cuts_through: index,
            query,
        }];
        Self { index, pending }
    }

    /// A scan of a view's history. Before cluster version 3, ties are neither kept nor counted.
    pub fn history(ctx: &Context, pinned: (GroupId, u64), page: SpinePage) -> Self {
        let keep_ties = page.keep_ties;
        let query = if ctx
            .control
            .current()
            .version()
            .supports(ClusterFeature::BulkReads)
        {
            Query::History(page, keep_ties)
        } else {
            Query::Spine(page)
        };
        Self::new(pinned, query)
    }

    /// Sets the output of the remaining pages, if this is a scan of examples.
    pub fn set_output(&mut self, output: ExampleOutput) {
        for cursor in &mut self.pending {
            if let Query::Bulk(BulkQuery::Examples(query)) = &mut cursor.query {
                query.output = output;
            }
        }
    }

    /// The next page; `None` at the end. The scan must not be continued after an error.
    pub async fn next(&mut self, ctx: &Context, caller: &Caller) -> Result<Option<Reply>, Failure> {
        while let Some(mut cursor) = self.pending.pop() {
            let group = cursor.group;
            let position = BTreeMap::from([(group, self.index)]);
            ctx.groups.catalog_for(caller, &position).await?;
            let bounds = match cursor.query {
                Query::NewRows(_) => Bounds::fresh(Consistency::Linearizable),
                _ => Bounds::through(self.index),
            };
            let bounds = bounds.after_cuts(cursor.cuts_through);
            match run_query(ctx, caller, group, bounds, cursor.query.clone()).await {
                Ok((reply, _)) => {
                    if turn_page(&mut cursor.query, &reply) {
                        self.pending.push(cursor);
                    }
                    return Ok(Some(reply));
                }
                Err(Failure::Rejected(Rejection::Moved(_))) => {}
                Err(failure) => return Err(failure),
            }
            let catalog = ctx
                .groups
                .follow_split(caller, group, cursor.cuts_through)
                .await?;
            for cut in catalog.slots.cuts_of(group) {
                if cut.index > cursor.cuts_through {
                    self.pending.push(Cursor {
                        group: cut.child,
                        cuts_through: cut.index,
                        query: cursor.query.clone(),
                    });
                }
            }
            cursor.cuts_through = last_cut(&catalog.slots, group);
            self.pending.push(cursor);
        }
        Ok(None)
    }

    /// The next page of a scan of rows; `None` at the end. The scan must not be continued after an error.
    pub async fn next_rows(&mut self, ctx: &Context, caller: &Caller) -> Result<Option<SpineRows>, Failure> {
        match self.next(ctx, caller).await? {
            None => Ok(None),
            Some(Reply::Spine(rows)) => Ok(Some(rows)),
            Some(Reply::History(rows, skipped_ties)) => Ok(Some(SpineRows { skipped_ties, ..rows })),
            Some(_) => Err(Failure::internal(
                "reading rows",
                "unexpected reply type from a group",
            )),
        }
    }
}

/// Moves a query to the page after `reply`. Returns whether there is one.
fn turn_page(query: &mut Query, reply: &Reply) -> bool {
    match (query, reply) {
        (
            Query::Spine(page) | Query::History(page, _) | Query::Newest(page),
            Reply::Spine(rows) | Reply::History(rows, _),
        ) => {
            page.after.clone_from(&rows.next);
            page.after.is_some()
        }
        (Query::NewRows(query), Reply::NewRows(page)) => {
            if let Some(next) = &page.next {
                query.from.clone_from(next);
            }
            page.next.is_some()
        }
        (Query::Bulk(BulkQuery::Examples(query)), Reply::Bulk(BulkReply::Examples(page))) => {
            query.cursor.clone_from(&page.next);
            query.cursor.is_some()
        }
        (
            Query::Bulk(
                BulkQuery::Grid(query) | BulkQuery::StrictGrid(query, _) | BulkQuery::CalendarGrid(query, ..),
            ),
            Reply::Bulk(BulkReply::Grid(page)),
        ) => {
            if page.has_more
                && let Some(last) = page.series.last()
            {
                query.after.clone_from(&last.entity);
                true
            } else {
                false
            }
        }
        _ => false,
    }
}
