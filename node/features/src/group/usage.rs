//! Per-view usage accounting. Requests are counted on the node that issues a query; time and values on the node that executes it.
//!
//! Internal maintenance queries, such as profiling a view, do not count as usage.

use std::sync::Arc;
use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::metrics::{Account, Metrics};
use covey_state::ViewId;
use covey_state::catalog::InstalledView;

use super::{Query, Reply};

/// The usage counters, and the catalog for resolving view names.
#[derive(Clone)]
pub(super) struct UsageRecorder {
    metrics: Arc<Metrics>,
    catalog: Arc<ControlState>,
}

/// The account for the reads of a view.
pub(super) fn account(metrics: &Metrics, view: &InstalledView) -> Arc<Account> {
    metrics
        .usage
        .reads
        .open(&view.definition.name, view.id.get().into())
}

impl UsageRecorder {
    pub(super) fn new(ctx: &Context) -> Self {
        Self {
            metrics: Arc::clone(&ctx.metrics),
            catalog: ctx.control.current(),
        }
    }

    /// Counts one request for each view that these queries read, however many groups they go to.
    pub(super) fn record_requests<'a>(&'a self, queries: impl Iterator<Item = &'a Query>) {
        let mut counted: Vec<ViewId> = Vec::new();
        let mut count = |view: &InstalledView| {
            if !counted.contains(&view.id) {
                counted.push(view.id);
                self.account(view).record_request();
            }
        };
        for query in queries {
            if let Query::Vectors(reads) = query {
                reads.iter().for_each(|read| count(&read.view));
            } else if let Some(view) = self.scanned_view(query) {
                count(view);
            }
        }
    }

    /// Records a reply. Its time is split among the views in proportion to their rows.
    pub(super) fn record_reply(&self, query: &Query, reply: &Reply, elapsed: Duration) {
        if let (Query::Vectors(reads), Reply::Vectors(results)) = (query, reply) {
            let rows: usize = reads.iter().map(|read| read.rows.len()).sum();
            for (read, values) in reads.iter().zip(results) {
                let account = self.account(&read.view);
                account.record_time(elapsed.mul_f64(read.rows.len() as f64 / rows.max(1) as f64));
                account.record_values(values.columns.iter().flatten());
            }
        } else if let Some(view) = self.scanned_view(query) {
            let account = self.account(view);
            account.record_time(elapsed);
            if let Reply::Bulk(reply) = reply {
                account.record_bytes(reply.bytes());
            }
            if let Reply::Spine(page) = reply {
                account.record_values(page.rows.iter().flat_map(|row| &row.values));
            }
        }
    }

    fn account(&self, view: &InstalledView) -> Arc<Account> {
        account(&self.metrics, view)
    }

    /// The view that a user query scans.
    fn scanned_view(&self, query: &Query) -> Option<&InstalledView> {
        let id = match query {
            Query::Spine(page) | Query::History(page, _) | Query::Newest(page) => page.view,
            Query::Nearest(nearest) => nearest.view,
            Query::FilteredNearest(query) => query.nearest.view,
            Query::Bulk(query) => query.view(),
            Query::Point
            | Query::Vectors(_)
            | Query::Letters { .. }
            | Query::LetterDetails(_)
            | Query::NewRows(_)
            | Query::Traces(_)
            | Query::Rows(..)
            | Query::Events(..)
            | Query::Copies(..)
            | Query::Erased(_)
            | Query::Current(_) => {
                return None;
            }
        };
        self.catalog.view_by_id(id)
    }
}
