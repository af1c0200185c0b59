//! Repairs the order of simultaneous events in the views of a stored stream; see [`covey_state::rows::tie_rank`].
//!
//! This node lists each group's events, and the state machine decides which of them to store again. It cannot page through them itself,
//! because replicas delete expired events at different times.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::schema;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{GroupWalk, same_kind};
use covey_state::catalog::stream;
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::derivation::StreamCommand;
use covey_state::slot::Span;
use covey_state::{ClusterFeature, Command, GroupId, Key, Rejection, RequestId, ViewId};
use uuid::Uuid;

/// The events of one page. Each costs a few seeks, during which its group applies no other entry.
const PAGE_EVENTS: usize = 1_000;

/// Repairs all views of a stream. Returns the number of changed events, summed over the views.
pub async fn repair(ctx: &Context, caller: &Caller, name: &str) -> Result<u64, Failure> {
    let stream = schema::usable(ctx, caller, name).await?;
    if !stream.definition.stores_stream() {
        let reason = format!("`{name}` is not a stored stream; name the view that stores the events");
        return Err(Failure::invalid("view", reason));
    }
    let catalog = ctx.groups.fresh_catalog(caller).await?;
    if catalog.version().lacks(ClusterFeature::EventOrder) {
        return Err(Failure::Rejected(Rejection::WrongState {
            kind: "cluster version".to_owned(),
            name: catalog.version().to_string(),
            state: "too old to repair the order of events".to_owned(),
            hint: "let every node run the new release, then `covey upgrade finalize`".to_owned(),
        }));
    }
    let mut namespaces = Vec::<(Span, BTreeSet<ViewId>)>::new();
    for view in stream::derived(catalog.views.values(), &stream.definition.name) {
        match namespaces.iter_mut().find(|(span, _)| *span == view.span) {
            Some((_, views)) => drop(views.insert(view.id)),
            None => namespaces.push((view.span, BTreeSet::from([view.id]))),
        }
    }
    let mut changed = 0;
    for (span, views) in namespaces {
        let mut walk = GroupWalk::of_span(span);
        while let Some(group) = walk.current() {
            changed += repair_group(ctx, caller, group, &views).await?;
            walk.advance(&ctx.groups, caller).await?;
        }
    }
    Ok(changed)
}

async fn repair_group(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    views: &BTreeSet<ViewId>,
) -> Result<u64, Failure> {
    let mut changed = 0;
    let mut next = Some(Key::Event(
        EntityKey(Vec::new()),
        ViewId::new(0),
        EntityKey(Vec::new()),
    ));
    while let Some(from) = next {
        // This releases the memory of each page.
        let step = &caller.attempt();
        let limit = PAGE_EVENTS + 1;
        let scan = ctx
            .groups
            .scan(step, group, from, same_kind, limit, Consistency::Linearizable);
        let mut keys = scan.await?.into_iter().map(|(key, _)| key);
        let mut events = BTreeMap::<ViewId, BTreeSet<(EntityKey, EntityKey)>>::new();
        for key in keys.by_ref().take(PAGE_EVENTS) {
            if let Key::Event(entity, view, event) = key
                && views.contains(&view)
            {
                events.entry(view).or_default().insert((entity, event));
            }
        }
        next = keys.next();
        for (view, events) in events {
            // A retried request has other pages, so it must not get the stored responses of these.
            let id = RequestId::Unique(Uuid::new_v4().as_u128(), 0);
            let command = Command::Stream(StreamCommand::RepairOrder(view, events));
            if let CommandOutput::Number(count) = ctx.groups.propose(step, group, id, command).await?.response
            {
                changed += count;
            }
        }
    }
    Ok(changed)
}
