//! Versions of registered models.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use covey_registry::registry;
use covey_state::registry::Artifact;
use covey_state::tracking::filter::{self, VERSIONS};
use serde_json::json;

use super::asked::{Asked, Fields};
use super::found::select;
use super::models::{annotate, candidates, described, remove_aliases};
use super::places::{Place, Source};
use super::readable::{Made, kept, made_of};
use super::refused::Refused;
use super::registered::{Registered, STAGES, Version, note};
use super::reply::{Answer, Reply};
use super::{importer, location};

/// The default and maximum page sizes.
const PAGE: usize = 10_000;
const PAGE_MAX: usize = 200_000;
/// The stages whose existing versions can be archived by a transition.
const ACTIVE: [&str; 2] = [STAGES[1], STAGES[2]];

/// The number of the version that a request names.
pub(super) fn number(fields: &Fields) -> Result<u64, Refused> {
    let text = fields.any_text("version").unwrap_or_default();
    let number = fields
        .number("version")
        .map_err(|_| Refused::invalid(format!("Parameter 'version' must be an integer, got '{text}'.")))?;
    let number = number.ok_or_else(|| fields.missing("version"))?;
    u64::try_from(number).map_err(|_| Refused::missing(format!("Model Version (version={number}) not found")))
}

async fn answer(asked: &Asked) -> Answer {
    let found = Registered::named(asked, asked.fields.text("name")?).await?;
    let version = found.version(number(&asked.fields)?)?;
    Ok(Reply::new(&json!({"model_version": version.form()})))
}

/// Lists a run's directory recursively, by relative path.
pub(super) async fn files(asked: &Asked, id: &str, top: &str) -> Result<BTreeMap<String, Artifact>, Refused> {
    let (context, caller) = (&asked.context, &asked.caller);
    let (mut folders, mut found) = (vec![top.to_owned()], BTreeMap::new());
    while let Some(folder) = folders.pop() {
        for entry in covey_tracking::files(context, caller, id, &folder).await? {
            if entry.bytes.is_none() {
                folders.push(entry.path);
                continue;
            }
            let file = covey_tracking::file(context, caller, id, &entry.path).await?;
            let inner = entry.path.strip_prefix(top).unwrap_or(&entry.path);
            found.insert(inner.trim_start_matches('/').to_owned(), file.content);
        }
    }
    Ok(found)
}

/// Whether the source is in the external artifact directory of the requested run or logged model.
async fn is_outside(asked: &Asked, source: &str) -> Result<bool, Refused> {
    for field in ["run_id", "model_id"] {
        let Some(id) = asked.fields.some_text(field)? else {
            continue;
        };
        match covey_tracking::run(&asked.context, &asked.caller, id)
            .await
            .map_err(Refused::from)
        {
            Ok(found) if location::holds(&found.run, source) => return Ok(true),
            Err(refused) if !refused.is_missing() => return Err(refused),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(false)
}

/// Prepares a version of the model `target` from this source.
async fn made_from(asked: &Asked, source: &str, target: &str) -> Result<Made, Refused> {
    if is_outside(asked, source).await? {
        return elsewhere(asked, source).await;
    }
    let (model, which) = match Source::read(source)? {
        Source::Here(Place::Run { id, path }) => {
            let found = covey_tracking::run(&asked.context, &asked.caller, &id).await;
            let found = match found.map_err(Refused::from) {
                Err(refused) if refused.is_missing() => return elsewhere(asked, source).await,
                found => found?,
            };
            if let Some(folder) = &found.run.files_at {
                return elsewhere(asked, format!("{folder}/{path}").trim_end_matches('/')).await;
            }
            let files = files(asked, &id, &path).await?;
            if files.is_empty() {
                return elsewhere(asked, source).await;
            }
            let mut made = made_of(asked, files).await?;
            let metrics = found.metrics.into_iter();
            let metrics = metrics.map(|point| (point.metric, point.value.get()));
            made.spec.metrics = metrics.filter(|(_, value)| value.is_finite()).collect();
            return Ok(made);
        }
        Source::Elsewhere => return elsewhere(asked, source).await,
        Source::Here(Place::Version { model, number, .. }) => (model, Ok(number)),
        Source::Version(model, which) => (model, which),
    };
    let found = Registered::named(asked, &model).await?;
    asked.files.check_model_copy(&found.model.name, target)?;
    let number = which.or_else(|alias| {
        let number = found.aliases.get(&super::names::own(&alias)).copied();
        number.ok_or_else(|| Refused::missing(format!("Registered model alias {alias} not found.")))
    })?;
    let version = found.version(number)?;
    Ok(Made {
        spec: version.version.spec.clone(),
        kept: version.text(note::KEPT).map(str::to_owned),
        elsewhere: version.text(note::ELSEWHERE).map(str::to_owned),
    })
}

/// A version without files.
async fn elsewhere(asked: &Asked, source: &str) -> Result<Made, Refused> {
    let why = format!(
        "this cluster has no files at '{source}'; log the model to a run, and register it from there"
    );
    let made = kept(asked, why, &BTreeMap::new()).await?;
    Ok(Made {
        elsewhere: Some(source.to_owned()),
        ..made
    })
}

pub(super) async fn create(asked: Asked) -> Answer {
    let (fields, context, caller) = (&asked.fields, &asked.context, &asked.caller);
    let name = fields.text("name")?;
    let source = &importer::source(&asked, fields.text("source")?).await?;
    let mut notes = described(fields)?;
    notes.insert(note::SOURCE.to_owned(), source.clone());
    for (field, note) in [
        ("run_id", note::RUN),
        ("run_link", note::RUN_LINK),
        ("model_id", note::MODEL),
    ] {
        if let Some(text) = fields.some_text(field)? {
            notes.insert(note.to_owned(), text.to_owned());
        }
    }
    let model = Registered::named(&asked, name).await?.model.name;
    let Made {
        spec,
        kept,
        elsewhere,
    } = made_from(&asked, source, &model).await?;
    notes.extend(kept.map(|why| (note::KEPT.to_owned(), why)));
    notes.extend(elsewhere.map(|place| (note::ELSEWHERE.to_owned(), place)));
    let version = registry::register(context, caller, caller.next_request_id(), (&model, spec)).await?;
    annotate(&asked, (&model, version.number), notes, Vec::new()).await?;
    let found = Registered::named(&asked, name).await?;
    Ok(Reply::new(
        &json!({"model_version": found.version(version.number)?.form()}),
    ))
}

pub(super) async fn get(asked: Asked) -> Answer {
    answer(&asked).await
}

/// Changes the notes on the version that a request names.
async fn note_it(asked: &Asked, set: BTreeMap<String, String>, remove: Vec<String>) -> Result<(), Refused> {
    let found = Registered::named(asked, asked.fields.text("name")?).await?;
    let number = found.version(number(&asked.fields)?)?.version.number;
    annotate(asked, (&found.model.name, number), set, remove).await
}

pub(super) async fn update(asked: Asked) -> Answer {
    if asked.fields.has("description") {
        let description = asked.fields.any_text("description")?.to_owned();
        let set = BTreeMap::from([(note::DESCRIPTION.to_owned(), description)]);
        note_it(&asked, set, Vec::new()).await?;
    }
    answer(&asked).await
}

/// Hides a version and removes its aliases. Fails if a deployment uses one.
pub(super) async fn delete(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let gone = found.version(number(&asked.fields)?)?.version.number;
    remove_aliases(&asked, &found, |number| number == gone).await?;
    let set = BTreeMap::from([(note::DELETED.to_owned(), "true".to_owned())]);
    annotate(&asked, (&found.model.name, gone), set, Vec::new()).await?;
    note_moved(&asked, (&found.model.name, gone)).await?;
    Ok(Reply::empty())
}

pub(super) async fn set_tag(asked: Asked) -> Answer {
    let (key, value) = (asked.fields.text("key")?, asked.fields.any_text("value")?);
    let set = BTreeMap::from([(format!("{}{key}", note::TAG), value.to_owned())]);
    note_it(&asked, set, Vec::new()).await?;
    Ok(Reply::empty())
}

pub(super) async fn delete_tag(asked: Asked) -> Answer {
    let key = format!("{}{}", note::TAG, asked.fields.text("key")?);
    note_it(&asked, BTreeMap::new(), vec![key]).await?;
    Ok(Reply::empty())
}

/// Records a version's stage change or deletion on the model, which advances the model's update time.
async fn note_moved(asked: &Asked, (model, number): (&str, u64)) -> Result<(), Refused> {
    let set = BTreeMap::from([(note::MOVED.to_owned(), number.to_string())]);
    annotate(asked, (model, 0), set, Vec::new()).await
}

/// Parses a stage name, ignoring case.
fn stage(name: &str) -> Result<&'static str, Refused> {
    let found = STAGES.into_iter().find(|stage| stage.eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        let known = STAGES.join(", ");
        Refused::invalid(format!(
            "Invalid Model Version stage: {name}. Value must be one of {known}."
        ))
    })
}

pub(super) async fn transition(asked: Asked) -> Answer {
    let stage = stage(asked.fields.text("stage")?)?;
    let archives = asked.fields.flag("archive_existing_versions")?;
    if archives && !ACTIVE.contains(&stage) {
        return Err(Refused::invalid(format!(
            "Model version transition cannot archive existing model versions because '{stage}' is not an Active stage. \
             Valid stages are {}",
            ACTIVE.join(", ")
        )));
    }
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let moved = found.version(number(&asked.fields)?)?.version.number;
    let to = |stage: &str| BTreeMap::from([(note::STAGE.to_owned(), stage.to_owned())]);
    annotate(&asked, (&found.model.name, moved), to(stage), Vec::new()).await?;
    note_moved(&asked, (&found.model.name, moved)).await?;
    let others = found
        .all()
        .filter(|other| other.version.number != moved && other.stage() == stage);
    for other in others.filter(|_| archives) {
        let archived = to(STAGES[3]);
        annotate(
            &asked,
            (&found.model.name, other.version.number),
            archived,
            Vec::new(),
        )
        .await?;
    }
    answer(&asked).await
}

pub(super) async fn download_uri(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let version = found.version(number(&asked.fields)?)?;
    Ok(Reply::new(&json!({"artifact_uri": version.files()})))
}

pub(super) async fn search(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let clauses = filter::clauses(fields.any_text("filter")?, &VERSIONS).map_err(Refused::invalid)?;
    let order = filter::columns(&fields.texts("order_by")?, &VERSIONS).map_err(Refused::invalid)?;
    let page = (
        fields.count("max_results", PAGE, PAGE_MAX)?,
        fields.any_text("page_token")?,
    );
    let models = candidates(&asked, &clauses).await?;
    let mut all: Vec<Version<'_>> = models.iter().flat_map(Registered::all).collect();
    // The default order is most recently updated first.
    all.sort_by_cached_key(|version| {
        let (number, changed) = (version.version.number, version.of.changed(version.version.number));
        let changed = if order.is_empty() { changed } else { 0 };
        (Reverse(changed), version.of.name().to_owned(), Reverse(number))
    });
    let (found, next) = select(all, (&clauses, &order), page)?;
    Ok(Reply::page(
        "model_versions",
        found.iter().map(Version::form),
        next,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_have_any_case() {
        assert_eq!(stage("production").unwrap(), "Production");
        assert!(stage("Live").is_err());
    }
}
