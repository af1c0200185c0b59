//! Invariants for models, versions, aliases and datasets.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::governance::graph::Kind;
use covey_state::key::Key;
use covey_state::machine::state_reader::{MemoryState, StateReader};
use covey_state::record::Record;

use crate::invariants::ensure;

/// An alias points to a version that exists.
pub(super) fn alias_points_to_a_version(view: &MemoryState) -> Result<(), String> {
    let versions: BTreeSet<(&String, u64)> = view
        .entries()
        .filter_map(|(key, _)| {
            if let Key::ModelVersion(model, number) = key {
                Some((model, *number))
            } else {
                None
            }
        })
        .collect();
    for (key, record) in view.entries() {
        if let (Key::Alias(model, alias), Record::AliasMove(current)) = (key, record) {
            let exists = current
                .version
                .is_some_and(|number| versions.contains(&(model, number)));
            ensure(exists, || {
                format!("{model}@{alias} points to {:?}", current.version)
            })?;
        }
    }
    Ok(())
}

/// Each alias move starts at the previous move's version, and the last one ends at the alias's current version.
pub(super) fn alias_history_ends_at_the_alias(view: &MemoryState) -> Result<(), String> {
    let mut ends = BTreeMap::new();
    let mut current = BTreeMap::new();
    for (key, record) in view.entries() {
        let Record::AliasMove(moved) = record else {
            continue;
        };
        if let Key::Alias(model, alias) = key {
            current.insert((model, alias), moved.version);
        }
        if let Key::AliasMove(model, alias, index) = key {
            let before = ends.insert((model, alias), moved.version).flatten();
            ensure(before == moved.previous, || {
                format!(
                    "move {index} of {model}@{alias} starts at {:?}, expected {before:?}",
                    moved.previous
                )
            })?;
        }
    }
    ends.retain(|_, version| version.is_some());
    ensure(ends == current, || {
        format!("aliases {current:?}, ends of their histories {ends:?}")
    })
}

/// A model's versions and a dataset's versions are numbered from 1, without gaps after the last deletion.
pub(super) fn versions_count_from_one(view: &MemoryState) -> Result<(), String> {
    let last = |kind, name: &str| match view.get(&Key::last_number(kind, name)) {
        Ok(Some(Record::Number(number))) => number,
        _ => 0,
    };
    let mut versions: BTreeMap<&String, u64> = BTreeMap::new();
    let mut datasets: BTreeMap<&String, u64> = BTreeMap::new();
    for (key, _) in view.entries() {
        if let Key::ModelVersion(model, number) = key {
            let before = versions
                .insert(model, *number)
                .unwrap_or(0)
                .max(last(Kind::Model, model));
            ensure(*number <= before + 1, || {
                format!("{model}/{number} comes after {before}")
            })?;
        }
        if let Key::Dataset(dataset, number) = key {
            let before = datasets
                .insert(dataset, *number)
                .unwrap_or(0)
                .max(last(Kind::Dataset, dataset));
            ensure(*number <= before + 1, || {
                format!("dataset {dataset}/{number} comes after {before}")
            })?;
        }
    }
    for (_, record) in view.entries() {
        if let Record::Model(model) = record {
            let newest = versions.get(&model.name).copied().unwrap_or(0);
            ensure(
                model.newest_version() == newest
                    && model.next_version == newest.max(last(Kind::Model, &model.name)) + 1,
                || {
                    format!(
                        "{} has {newest} versions, the next is {}",
                        model.name, model.next_version
                    )
                },
            )?;
        }
    }
    Ok(())
}
