//! The shell around [`Outboxes`]: it supplies ticks, runs each effect in a task of its own, and feeds the results back.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;

use covey_state::ClusterFeature;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::Instrument as _;

use super::effects::perform;
use super::{Handle, INTERVAL, Input, OutboxId, Outboxes};
use crate::{Error, Groups, stored};

/// The background work of one node's outboxes. Dropping it stops all effects.
pub struct Driver {
    groups: Box<dyn Groups>,
    handle: Handle,
    outboxes: Outboxes,
    effects: JoinSet<Option<Input>>,
}

impl Driver {
    /// A driver for the pushes that use `handle`. Each effect [renews](Groups::renewed) `groups`.
    pub fn new(groups: Box<dyn Groups>, handle: Handle) -> Self {
        Self {
            groups,
            handle,
            outboxes: Outboxes::default(),
            effects: JoinSet::new(),
        }
    }

    /// Works for one [`INTERVAL`], and then returns [`Outboxes::failure`]. Call it in a loop. Effects continue across calls.
    pub async fn run_interval(&mut self) -> Result<(), Arc<Error>> {
        let end = Instant::now() + INTERVAL;
        self.step(self.tick());
        while Instant::now() < end
            && let Ok(Some(finished)) = timeout_at(end, self.effects.join_next()).await
        {
            match finished {
                Ok(Some(input)) => self.step(input),
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                // A task is cancelled only when the runtime shuts down.
                Ok(None) | Err(_) => {}
            }
        }
        // sleep: this is the schedule of the ticks.
        sleep_until(end).await;
        self.outboxes.failure().cloned().map_or(Ok(()), Err)
    }

    /// The reports of pushes come first, so that no decision overlooks an entry that this node is deriving.
    fn step(&mut self, input: Input) {
        let now = Instant::now();
        for input in self.handle.take().into_iter().chain([input]) {
            for effect in self.outboxes.step(now, input) {
                let groups = self.groups.renewed();
                let task = async move { perform(&*groups, effect).await };
                self.effects.spawn(task.in_current_span());
            }
        }
    }

    fn tick(&self) -> Input {
        let catalog = self.groups.catalog();
        let can_claim = catalog.version().supports(ClusterFeature::OutboxClaims);
        let mut led = BTreeMap::new();
        if catalog.is_fenced() {
            return Input::Tick { led, can_claim };
        }
        for view in stored(&*catalog) {
            let stream = view.id;
            for group in catalog.slots().groups(view.span) {
                if self.groups.leads(group)
                    && let Some(applied) = self.groups.applied_index(group)
                {
                    led.insert(OutboxId { stream, group }, applied);
                }
            }
        }
        Input::Tick { led, can_claim }
    }
}
