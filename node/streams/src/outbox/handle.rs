//! The writer's side of the outbox: a push derives its own entries, and reports its progress to the [`super::Driver`].

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::entity::EntityKey;
use covey_state::{GroupId, ViewId};
use parking_lot::Mutex;

use super::{Input, OutboxId};
use crate::derive::{Work, derive};
use crate::{Error, Groups};

/// The reports of a node's pushes that its driver has not taken yet. Clones share them. A report wakes no task, so it is cheap.
#[derive(Clone, Default)]
pub struct Handle(Arc<Mutex<Vec<Input>>>);

/// The outbox entries of one push. This node claims them until they are derived. Dropping it earlier leaves them to the leaders.
pub struct Written {
    handle: Handle,
    stream: ViewId,
    entries: Vec<(OutboxId, u64)>,
}

impl Handle {
    /// Begins a push to a stored stream.
    pub fn begin(&self, stream: ViewId) -> Written {
        Written {
            handle: self.clone(),
            stream,
            entries: Vec::new(),
        }
    }

    pub(super) fn take(&self) -> Vec<Input> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Written {
    /// Adds the log positions of committed writes. Call it as soon as they are known, because other groups may take much longer.
    pub fn add(&mut self, positions: &[(GroupId, u64)]) {
        let stream = self.stream;
        let mut reports = self.handle.0.lock();
        for &(group, index) in positions {
            let outbox = OutboxId { stream, group };
            self.entries.push((outbox, index));
            reports.push(Input::Written(outbox, index));
        }
    }

    /// Derives `ids`, which must include every event of the added writes. Returns the last log index that it wrote in each group.
    pub async fn derive(
        mut self,
        groups: &dyn Groups,
        ids: &[EntityKey],
    ) -> Result<BTreeMap<GroupId, u64>, Error> {
        let work = Work {
            stream: self.stream,
            ids,
            dropped: &[],
            views: None,
        };
        let derived = derive(groups, &work).await?;
        self.finish(|outbox, index| Input::Derived(outbox, index, derived.catalog));
        Ok(derived.positions)
    }

    fn finish(&mut self, report: impl Fn(OutboxId, u64) -> Input) {
        if !self.entries.is_empty() {
            let reports = self
                .entries
                .drain(..)
                .map(|(outbox, index)| report(outbox, index));
            self.handle.0.lock().extend(reports);
        }
    }
}

impl Drop for Written {
    fn drop(&mut self) {
        self.finish(Input::Abandoned);
    }
}
