//! Shortens the lists of a definition that is too large for an audit record.
//!
//! Invariant: an item is omitted from both versions or from neither, so truncation never shows a change that did not happen.

use std::collections::{BTreeMap, BTreeSet};

use super::Definition;
use crate::catalog::window::Aggregate;

/// Removes the unchanged items of each long list, and the changed ones beyond `items_max`.
pub(super) fn truncate(pair: &mut [Option<Definition>; 2], items_max: usize) {
    macro_rules! lists {
        ($kind:ident.$field:ident) => {
            pair.each_mut().map(|version| match version {
                Some(Definition::$kind(it)) => Some(&mut it.$field),
                _ => None,
            })
        };
    }
    keep_changed(lists!(View.columns), |it| it.name.clone(), items_max);
    keep_changed(lists!(View.aggregates), Aggregate::name, items_max);
    keep_changed(lists!(Service.request), |it| it.name.clone(), items_max);
    keep_changed(lists!(Service.transformations), |it| it.name.clone(), items_max);
    keep_changed(lists!(Deployment.outputs), |it| it.name().to_owned(), items_max);
    keep_changed(lists!(Monitor.watch), String::clone, items_max);
    keep_changed(lists!(Pipeline.exclude), String::clone, items_max);
    keep_changed(lists!(Job.exclude), String::clone, items_max);
    keep_changed(lists!(RoleBinding.subjects), ToString::to_string, items_max);
    keep_changed_within(lists!(Service.views), |it| &mut it.features, items_max);
    keep_changed_within(lists!(Role.grants), |it| &mut it.names, items_max);
}

/// Shortens a list of named items. Updated and removed items have priority over added ones.
fn keep_changed<L, T>(mut lists: [Option<&mut L>; 2], name: fn(&T) -> String, items_max: usize)
where
    L: Default + IntoIterator<Item = T> + FromIterator<T>,
    T: PartialEq,
{
    let items: [Vec<T>; 2] = lists.each_mut().map(|list| match list {
        Some(list) => std::mem::take::<L>(list).into_iter().collect(),
        None => Vec::new(),
    });
    let [before, after]: [BTreeMap<String, &T>; 2] = items
        .each_ref()
        .map(|list| list.iter().map(|it| (name(it), it)).collect());
    let changed = before.keys().filter(|key| before.get(*key) != after.get(*key));
    let added = after.keys().filter(|key| !before.contains_key(*key));
    let kept: BTreeSet<String> = changed.chain(added).take(items_max).cloned().collect();
    drop((before, after));
    for (list, items) in lists.into_iter().zip(items) {
        if let Some(list) = list {
            *list = items.into_iter().filter(|it| kept.contains(&name(it))).collect();
        }
    }
}

/// Shortens the names in each item of a list whose items are identified by their position.
fn keep_changed_within<T>(
    lists: [Option<&mut Vec<T>>; 2],
    names: fn(&mut T) -> &mut Vec<String>,
    items_max: usize,
) {
    let [mut before, mut after] = lists.map(|list| list.into_iter().flatten());
    loop {
        match [before.next().map(names), after.next().map(names)] {
            [None, None] => return,
            pair => keep_changed(pair, String::clone, items_max),
        }
    }
}
