//! Registered models and their aliases.

use std::collections::BTreeMap;

use covey_registry::registry::{self, AliasChange};
use covey_state::tracking::Test;
use covey_state::tracking::filter::{self, Entity, MODELS, Name};
use serde_json::json;

use super::asked::{Asked, Fields};
use super::forms::millis;
use super::found::select;
use super::names::own;
use super::refused::Refused;
use super::registered::{Registered, note};
use super::reply::{Answer, Reply};

/// The default and maximum page sizes.
const PAGE: usize = 100;
const PAGE_MAX: usize = 1_000;
/// The alias that the newest version always has.
const LATEST: &str = "latest";
/// The reason recorded in the alias history.
const REASON: &str = "by an MLflow client";

/// Changes the notes on a model, or on one of its versions.
pub(super) async fn annotate(
    asked: &Asked,
    (model, number): (&str, u64),
    set: BTreeMap<String, String>,
    remove: Vec<String>,
) -> Result<(), Refused> {
    if set.is_empty() && remove.is_empty() {
        return Ok(());
    }
    Ok(covey_tracking::note(&asked.context, &asked.caller, (model, number), set, remove).await?)
}

/// The notes for the tags and the description of a request.
pub(super) fn described(fields: &Fields) -> Result<BTreeMap<String, String>, Refused> {
    let tags = fields.tags()?.into_iter();
    let mut notes: BTreeMap<String, String> = tags
        .map(|(key, value)| (format!("{}{key}", note::TAG), value))
        .collect();
    if let Some(description) = fields.some_text("description")? {
        notes.insert(note::DESCRIPTION.to_owned(), description.to_owned());
    }
    Ok(notes)
}

pub(super) async fn answer(asked: &Asked, name: &str) -> Answer {
    let found = Registered::named(asked, name).await?;
    Ok(Reply::new(&json!({"registered_model": found.form()})))
}

/// Rejects a name that would be ambiguous in a model URI.
pub(super) fn check_name(parameter: &str, name: &str) -> Result<(), Refused> {
    match name.contains(['/', ':', '@']) {
        true => Err(Refused::invalid(format!(
            "Invalid value \"{name}\" for parameter '{parameter}' supplied: a model name cannot contain '/', ':' or '@'"
        ))),
        false => Ok(()),
    }
}

/// Finds a deleted or partially created model that a new model with this name would reuse. Fails if the name is taken.
pub(super) async fn former(asked: &Asked, name: &str) -> Result<Option<Registered>, Refused> {
    let own = own(name);
    let known = registry::model(&asked.context, &asked.caller, &own).await;
    let known = match known.map_err(Refused::from) {
        Err(refused) if refused.is_missing() => return Ok(None),
        known => Registered::of(asked, known?).await?,
    };
    // A missing name note indicates an interrupted creation.
    let is_named = own == name || known.text(0, note::NAME).is_some();
    if is_named && !known.is_deleted() {
        return Err(Refused::exists(format!(
            "Registered Model (name={name}) already exists."
        )));
    }
    Ok(Some(known))
}

pub(super) async fn create(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let name = fields.text("name")?;
    check_name("name", name)?;
    let (context, caller, own) = (&asked.context, &asked.caller, own(name));
    let (mut notes, mut remove) = (described(fields)?, Vec::new());
    match former(&asked, name).await? {
        Some(known) => {
            // An interrupted rename may leave more notes than a deletion does.
            remove = known.noted(0).into_keys().collect();
            notes.insert(note::FIRST.to_owned(), known.model.next_version.to_string());
            notes.insert(note::MADE.to_owned(), millis(context.clock.now()).to_string());
        }
        None => drop(registry::create_model(context, caller, &own, "").await?),
    }
    if own != name {
        notes.insert(note::NAME.to_owned(), name.to_owned());
    }
    remove.retain(|name| !notes.contains_key(name));
    annotate(&asked, (&own, 0), notes, remove).await?;
    answer(&asked, name).await
}

pub(super) async fn get(asked: Asked) -> Answer {
    answer(&asked, asked.fields.text("name")?).await
}

pub(super) async fn update(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let description = asked.fields.any_text("description")?.to_owned();
    let set = BTreeMap::from([(note::DESCRIPTION.to_owned(), description)]);
    annotate(&asked, (&found.model.name, 0), set, Vec::new()).await?;
    answer(&asked, found.name()).await
}

pub(super) async fn delete(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    hide(&asked, &found).await?;
    Ok(Reply::empty())
}

/// Hides a model and its versions, and removes its aliases. Fails if a deployment uses one.
pub(super) async fn hide(asked: &Asked, found: &Registered) -> Result<(), Refused> {
    let model = &found.model;
    remove_aliases(asked, found, |_| true).await?;
    let set = BTreeMap::from([
        (note::DELETED.to_owned(), "true".to_owned()),
        (note::FIRST.to_owned(), model.next_version.to_string()),
    ]);
    let is_kept = |name: &String| set.contains_key(name) || name == note::NAME;
    let remove = found.noted(0).into_keys().filter(|name| !is_kept(name)).collect();
    annotate(asked, (&model.name, 0), set, remove).await
}

/// Removes the aliases of the selected versions. Nothing is changed if a deployment follows one of them.
pub(super) async fn remove_aliases(
    asked: &Asked,
    found: &Registered,
    is_gone: impl Fn(u64) -> bool,
) -> Result<(), Refused> {
    let aliases = found.aliases.iter().filter(|(_, number)| is_gone(**number));
    let changes: Vec<AliasChange> = aliases.map(|(alias, _)| moved(found, alias, None)).collect();
    for change in &changes {
        registry::check_unserved(&asked.context, &asked.caller, change).await?;
    }
    for change in changes {
        registry::set_alias(&asked.context, &asked.caller, change).await?;
    }
    Ok(())
}

/// A change that points an alias at a version, or removes it.
pub(super) fn moved(found: &Registered, alias: &str, version: Option<u64>) -> AliasChange {
    AliasChange {
        model: found.model.name.clone(),
        alias: alias.to_owned(),
        version,
        expected: None,
        reason: REASON.to_owned(),
    }
}

/// Loads the models that could match these clauses.
pub(super) async fn candidates(asked: &Asked, clauses: &[(Name, Test)]) -> Result<Vec<Registered>, Refused> {
    let name = clauses.iter().find_map(|(name, test)| match test {
        Test::Is(wanted) if name.entity == Entity::Attribute && name.key == "name" => Some(wanted),
        _ => None,
    });
    if let Some(name) = name {
        return match Registered::named(asked, name).await {
            Ok(found) => Ok(vec![found]),
            Err(refused) if refused.is_missing() => Ok(Vec::new()),
            Err(refused) => Err(refused),
        };
    }
    let mut found = Vec::new();
    for (model, _) in registry::models(&asked.context, &asked.caller).await? {
        let registered = Registered::of(asked, model).await?;
        if !registered.is_deleted() {
            found.push(registered);
        }
    }
    Ok(found)
}

pub(super) async fn search(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let clauses = filter::clauses(fields.any_text("filter")?, &MODELS).map_err(Refused::invalid)?;
    let order = filter::columns(&fields.texts("order_by")?, &MODELS).map_err(Refused::invalid)?;
    let page = (
        fields.count("max_results", PAGE, PAGE_MAX)?,
        fields.any_text("page_token")?,
    );
    let mut all = candidates(&asked, &clauses).await?;
    all.sort_by(|one, other| one.name().cmp(other.name()));
    let (found, next) = select(all, (&clauses, &order), page)?;
    Ok(Reply::page(
        "registered_models",
        found.iter().map(Registered::form),
        next,
    ))
}

pub(super) async fn latest_versions(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let latest = found.latest(&asked.fields.texts("stages")?);
    let versions: Vec<_> = latest.iter().map(|version| version.form()).collect();
    Ok(Reply::new(&json!({"model_versions": versions})))
}

pub(super) async fn set_tag(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let (key, value) = (asked.fields.text("key")?, asked.fields.any_text("value")?);
    let set = BTreeMap::from([(format!("{}{key}", note::TAG), value.to_owned())]);
    annotate(&asked, (&found.model.name, 0), set, Vec::new()).await?;
    Ok(Reply::empty())
}

pub(super) async fn delete_tag(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let key = format!("{}{}", note::TAG, asked.fields.text("key")?);
    annotate(&asked, (&found.model.name, 0), BTreeMap::new(), vec![key]).await?;
    Ok(Reply::empty())
}

pub(super) async fn set_alias(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let alias = asked.fields.text("alias")?;
    check_alias(alias)?;
    let (number, own) = (super::versions::number(&asked.fields)?, own(alias));
    let version = found.version(number)?.version.number;
    if own != alias {
        let set = BTreeMap::from([(format!("{}{own}", note::ALIAS), alias.to_owned())]);
        annotate(&asked, (&found.model.name, 0), set, Vec::new()).await?;
    }
    let change = moved(&found, &own, Some(version));
    registry::set_alias(&asked.context, &asked.caller, change).await?;
    Ok(Reply::empty())
}

/// Rejects aliases that clients would misinterpret.
fn check_alias(alias: &str) -> Result<(), Refused> {
    let is_version = alias
        .strip_prefix(['v', 'V'])
        .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|digit| digit.is_ascii_digit()));
    let is_plain = alias
        .chars()
        .all(|letter| letter.is_alphanumeric() || "_-".contains(letter));
    let reason = match alias {
        _ if alias.eq_ignore_ascii_case(LATEST) => "'latest' alias name (case insensitive) is reserved.",
        _ if is_version => "Version alias name is reserved: it looks like a version number.",
        _ if !is_plain => "Names may only contain alphanumerics, underscores (_), and dashes (-).",
        _ => return Ok(()),
    };
    Err(Refused::invalid(format!(
        "Invalid alias name: '{alias}'. {reason}"
    )))
}

pub(super) async fn delete_alias(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let alias = own(asked.fields.text("alias")?);
    // As in MLflow, deleting a missing alias succeeds.
    if found.aliases.contains_key(&alias) {
        let change = moved(&found, &alias, None);
        registry::check_unserved(&asked.context, &asked.caller, &change).await?;
        registry::set_alias(&asked.context, &asked.caller, change).await?;
    }
    Ok(Reply::empty())
}

pub(super) async fn by_alias(asked: Asked) -> Answer {
    let found = Registered::named(&asked, asked.fields.text("name")?).await?;
    let alias = asked.fields.text("alias")?;
    let number = match alias.eq_ignore_ascii_case(LATEST) {
        true => found.versions.last().map(|newest| newest.number),
        false => found.aliases.get(&own(alias)).copied(),
    };
    let number =
        number.ok_or_else(|| Refused::invalid(format!("Registered model alias {alias} not found.")))?;
    Ok(Reply::new(
        &json!({"model_version": found.version(number)?.form()}),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_cannot_look_like_a_version() {
        for right in ["champion", "Champion_2", "v", "v1a", "x1"] {
            assert!(check_alias(right).is_ok(), "{right}");
        }
        for wrong in ["latest", "Latest", "v1", "V22", "a b", "a/b"] {
            assert!(check_alias(wrong).is_err(), "{wrong}");
        }
    }
}
