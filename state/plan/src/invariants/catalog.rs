//! Invariants for the catalog and the schemas installed in data groups.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::InstalledView;
use covey_state::key::Key;
use covey_state::machine::state_reader::MemoryState;
use covey_state::record::Record;

use crate::invariants::cluster::cluster;
use crate::invariants::ensure;

/// View ids are unique and smaller than the next view id.
pub(super) fn view_ids_below_next(view: &MemoryState) -> Result<(), String> {
    let next = cluster(view).map_or(0, |cluster| cluster.next_view);
    let mut ids = BTreeSet::new();
    for (name, installed) in views(view) {
        for id in installed.ids() {
            ensure(id.get() < next, || {
                format!("`{name}` is {id}, the next is {next}")
            })?;
            ensure(ids.insert(id), || format!("`{name}` shares {id}"))?;
        }
    }
    Ok(())
}

/// A view's entity exists and has the join keys that the view has copied.
pub(super) fn views_match_their_entity(view: &MemoryState) -> Result<(), String> {
    let mut entities = BTreeMap::new();
    let mut spans = BTreeMap::new();
    for (_, record) in view.entries() {
        if let Record::Entity(entity) = record {
            entities.insert(&entity.name, entity);
        }
        if let Record::Namespace(namespace) = record {
            spans.insert(&namespace.name, namespace.span);
        }
    }
    for (name, installed) in views(view) {
        let entity = entities.get(&installed.definition.entity);
        let keys = entity.map(|entity| &entity.join_keys);
        ensure(keys == Some(&installed.join_keys), || {
            format!("`{name}` and its entity have different join keys")
        })?;
        let span = entity.and_then(|entity| spans.get(&entity.namespace));
        ensure(span == Some(&installed.span), || {
            format!("`{name}` and its entity have different groups")
        })?;
    }
    Ok(())
}

/// Every feature that a service lists exists in its view.
pub(super) fn services_list_features_that_exist(view: &MemoryState) -> Result<(), String> {
    let views: BTreeMap<&String, &InstalledView> = views(view).collect();
    for (_, record) in view.entries() {
        let Record::Service(service) = record else {
            continue;
        };
        for selection in &service.views {
            let available = views
                .get(&selection.view)
                .map(|installed| installed.definition.feature_names());
            let missing = selection
                .features
                .iter()
                .find(|feature| !available.iter().flatten().any(|name| name == *feature));
            ensure(available.is_some() && missing.is_none(), || {
                format!(
                    "`{}` lists {missing:?} of view `{}`",
                    service.name, selection.view
                )
            })?;
        }
    }
    Ok(())
}

/// A monitor's deployment and pipeline exist.
pub(super) fn monitor_targets_exist(view: &MemoryState) -> Result<(), String> {
    let keys: BTreeSet<&Key> = view.entries().map(|(key, _)| key).collect();
    for (_, record) in view.entries() {
        let Record::Monitor(monitor) = record else {
            continue;
        };
        let has_deployment = keys.contains(&Key::Deployment(monitor.deployment.clone()));
        ensure(has_deployment, || {
            format!("`{}` watches `{}`", monitor.name, monitor.deployment)
        })?;
        let has_pipeline = monitor
            .pipeline
            .as_ref()
            .is_none_or(|name| keys.contains(&Key::Pipeline(name.clone())));
        ensure(has_pipeline, || {
            format!("`{}` starts {:?}", monitor.name, monitor.pipeline)
        })?;
    }
    Ok(())
}

/// The recorded newest schema version of a view is the newest one that the group holds.
pub(super) fn schema_head_is_newest(view: &MemoryState) -> Result<(), String> {
    let mut newest = BTreeMap::new();
    let mut heads = BTreeMap::new();
    for (key, record) in view.entries() {
        if let Key::Schema(id, version) = key {
            newest.insert(*id, u64::from(*version));
        }
        if let (Key::SchemaHead(id), Record::Number(version)) = (key, record) {
            heads.insert(*id, *version);
        }
    }
    ensure(newest == heads, || {
        format!("newest schemas {newest:?}, heads {heads:?}")
    })
}

fn views(view: &MemoryState) -> impl Iterator<Item = (&String, &InstalledView)> {
    view.entries().filter_map(|(key, record)| {
        if let (Key::View(name), Record::View(installed)) = (key, record) {
            return Some((name, &**installed));
        }
        None
    })
}
