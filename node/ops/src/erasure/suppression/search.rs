//! Recovers the join keys of suppression entries, by hashing the join keys that the cluster stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::RecordBatch;
use covey_cluster::Consistency;
use covey_datasets::dataset;
use covey_datasets::dataset::row_search;
use covey_features::group::{self, Bounds, KeyLayout, KeyScan, Query, Reply, Search, TraceMatches, key_text};
use covey_files::{Converter, check_type};
use covey_runtime::artifacts::LocalArtifact;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure, chain};
use covey_runtime::group_client::GroupWalk;
use covey_state::jobs::dataset::Spine;
use covey_state::registry::Artifact;
use covey_state::rows::suppression::ListFile;
use covey_state::{DataType, Digest, GroupId, Key, Record, Timestamp, Value};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

/// A Parquet file: its description, the name of its object, and its parts.
type File = (String, String, Vec<Artifact>);

/// An entity: the position of its layout, and its join keys as strings.
type EntityStrings = (usize, Vec<String>);

/// A join key in a file.
struct KeyColumn<'a> {
    /// The name that the file's conventions refer to it by.
    declared: &'a str,
    stored: &'a str,
    data_type: DataType,
}

/// What to look for.
pub(super) struct Wanted {
    /// The entries.
    pub(super) list: ListFile,
    /// The suppression floor of each project that has one.
    pub(super) floors: BTreeMap<String, Timestamp>,
    /// By project, the entries that were applied when it was restored.
    pub(super) inherited: BTreeMap<String, BTreeSet<Digest>>,
    /// The kinds of entities that they may refer to.
    pub(super) layouts: Vec<KeyLayout>,
    /// The declared types of each layout's join keys.
    pub(super) key_types: Vec<Vec<DataType>>,
}

/// The result of a search.
#[derive(Default)]
pub(super) struct Found {
    /// The entities that have an entry.
    pub(super) entities: BTreeSet<EntityStrings>,
    /// Descriptions of the files that could not be searched.
    pub(super) unreadable: Vec<String>,
}

impl Wanted {
    /// The hash and the erasure time of each entry of an entity.
    pub(super) fn entries_of(&self, (layout, strings): &EntityStrings) -> BTreeMap<Digest, Timestamp> {
        let KeyLayout { project, names, .. } = &self.layouts[*layout];
        let values: Vec<Value> = strings.iter().cloned().map(Value::String).collect();
        let hashes = self.list.keys.iter().map(|key| key.hash(project, names, &values));
        hashes
            .filter(|hash| self.inherited.get(project).is_none_or(|it| !it.contains(hash)))
            .filter_map(|hash| Some((hash, self.list.entries.get(&hash)?)))
            .filter(|(_, entry)| entry.is_after(self.floors.get(project).copied()))
            .map(|(hash, entry)| (hash, entry.at))
            .collect()
    }

    fn contains(&self, entity: &EntityStrings) -> bool {
        !self.entries_of(entity).is_empty()
    }
}

/// Searches these groups and their descendants, whose copies of the list must be up to date, and all training sets and batch inputs.
pub(super) async fn find(
    ctx: &Context,
    caller: &Caller,
    wanted: &Arc<Wanted>,
    roots: Vec<GroupId>,
) -> Result<Found, Failure> {
    let mut found = Found::default();
    for root in roots {
        let mut walk = GroupWalk::new(root);
        while let Some(group) = walk.current() {
            if !caller.skips(group) {
                for from in KeyScan::start_keys() {
                    let entities = in_group(ctx, caller, wanted, group, from).await?;
                    found.entities.extend(entities);
                }
            }
            walk.advance(&ctx.groups, caller).await?;
        }
    }
    for (title, owner, parts) in files(ctx, caller).await? {
        match in_file(ctx, wanted, &owner, &parts).await {
            Ok(entities) => found.entities.extend(entities),
            Err(failure) => {
                let description = format!("{title}, which cannot be read: {}", chain(&failure));
                found.unreadable.push(description);
            }
        }
    }
    Ok(found)
}

/// Searches a group's records of the same kind as `from`.
async fn in_group(
    ctx: &Context,
    caller: &Caller,
    wanted: &Wanted,
    group: GroupId,
    from: Key,
) -> Result<Vec<EntityStrings>, Failure> {
    let mut entities = Vec::new();
    let mut page = Some(from);
    while let Some(from) = page {
        let layouts = wanted.layouts.clone();
        let query = Query::Traces(Search::Suppressed(Box::new(KeyScan { layouts, from })));
        // Memory for a page from another node is released after the page has been read.
        let step = caller.attempt();
        let bounds = Bounds::fresh(Consistency::Linearizable);
        let (reply, _) = group::run_query(ctx, &step, group, bounds, query).await?;
        let Reply::Traces(TraceMatches::Suppressed(matches)) = reply else {
            return Err(Failure::internal(
                "looking for suppressed entities",
                "unexpected response type from a group",
            ));
        };
        entities.extend(matches.found.into_iter().filter(|entity| wanted.contains(entity)));
        page = matches.next;
    }
    Ok(entities)
}

/// The Parquet files that may have join keys as columns.
async fn files(ctx: &Context, caller: &Caller) -> Result<Vec<File>, Failure> {
    let mut files = Vec::new();
    for manifest in dataset::list(ctx, caller, "").await? {
        if manifest.erased_at.is_none() {
            let title = format!(
                "training set `{} version {}`",
                manifest.spec.name, manifest.version
            );
            if let Spine::File { artifact, .. } = &manifest.spec.spine {
                let title = format!("uploaded spine of {title}");
                files.push((title, manifest.spec.name.clone(), vec![artifact.clone()]));
            }
            files.push((title, manifest.spec.name.clone(), vec![manifest.artifact]));
        }
    }
    for (_, record) in ctx.groups.list(caller, Key::Job(String::new())).await? {
        if let Record::Job(job) = record
            && job.erased_at.is_none()
            && let Some(batch) = job.spec.batch.as_ref().filter(|batch| !batch.file.is_empty())
        {
            files.push((
                format!("input of batch prediction `{}`", job.id),
                job.id.clone(),
                batch.file.clone(),
            ));
        }
    }
    Ok(files)
}

async fn in_file(
    ctx: &Context,
    wanted: &Arc<Wanted>,
    owner: &str,
    parts: &[Artifact],
) -> Result<BTreeSet<EntityStrings>, Failure> {
    let file = ctx.artifacts.of(owner).open_lazy(parts)?;
    let wanted = Arc::clone(wanted);
    let found = ctx.compute.run(move || read(file, &wanted)).await;
    found.map_err(|error| Failure::internal("reading the file", error))
}

fn read(file: LocalArtifact, wanted: &Wanted) -> Result<BTreeSet<EntityStrings>, BoxError> {
    let head = covey_files::read_parquet_metadata(&file)?;
    let mut present = Vec::new();
    let mut found = BTreeSet::new();
    let stored: Vec<String> = head
        .schema()
        .fields()
        .iter()
        .map(|it| it.name().clone())
        .collect();
    for (position, (layout, types)) in wanted.layouts.iter().zip(&wanted.key_types).enumerate() {
        for names in &layout.aliases {
            let keys = names.iter().zip(types).map(|(declared, &data_type)| {
                let at = row_search::position(&stored, declared)?;
                check_type(head.schema().field(at), Some(data_type)).ok()?;
                Some(KeyColumn {
                    declared,
                    stored: &stored[at],
                    data_type,
                })
            });
            present.extend(keys.collect::<Option<Vec<_>>>().map(|keys| (position, keys)));
        }
    }
    if present.is_empty() {
        return Ok(found);
    }
    let names = present
        .iter()
        .flat_map(|(_, keys)| keys.iter().map(|key| key.stored));
    let projection = ProjectionMask::columns(head.parquet_schema(), names);
    let mut converter = row_search::key_converter(&head)?;
    let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file, head);
    for batch in reader.with_projection(projection).build()? {
        let batch = batch?;
        for (position, keys) in &present {
            let entities = distinct_keys(&batch, keys, &mut converter)?
                .into_iter()
                .map(|keys| (*position, keys));
            found.extend(entities.filter(|entity| wanted.contains(entity)));
        }
    }
    Ok(found)
}

/// The distinct values of these columns, converted to their declared types and then written as strings.
fn distinct_keys(
    batch: &RecordBatch,
    columns: &[KeyColumn<'_>],
    converter: &mut Converter,
) -> Result<BTreeSet<Vec<String>>, BoxError> {
    let mut keys = vec![Vec::new(); batch.num_rows()];
    for column in columns {
        let schema = batch.schema_ref();
        let (position, field) = schema
            .column_with_name(column.stored)
            .ok_or("a column in its schema is missing")?;
        let cells = converter.cells(
            column.declared,
            field,
            batch.column(position),
            Some(column.data_type),
        )?;
        for (key, cell) in keys.iter_mut().zip(cells) {
            key.push(cell.ok().and_then(|value| key_text(&value)).unwrap_or_default());
        }
    }
    Ok(keys.into_iter().collect())
}
