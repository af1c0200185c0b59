//! Handles commands for alert rules and their alerts.

use std::collections::BTreeMap;

use crate::alerting::{AlertBook, AlertCommand, AlertRule, RAISED_MAX, RECEIVERS_MAX, Raised};
use crate::answer::Answer;
use crate::id::Timestamp;
use crate::key::Key;
use crate::plan::draft::{Decided, Draft, Stop};
use crate::plan::field::{check_label, check_name, check_text, ensure, within};
use crate::rejection::Rejection;
use crate::window::{DAY, MINUTE};

/// Maximum time that a rule can require a condition to hold before firing.
const LASTS_MICROS_MAX: i64 = DAY;

/// Handles an alert command. Repeating a change has no effect.
pub(super) fn decide(draft: &mut Draft<'_>, command: &AlertCommand) -> Decided {
    let now = draft.now;
    match command {
        AlertCommand::Put(rule) => put(draft, rule)?,
        AlertCommand::Remove(name) => {
            book(draft, name)?;
            draft.delete(Key::AlertRule(name.clone()));
        }
        AlertCommand::Silence(name, until) => {
            let silenced = AlertBook {
                silent_until: *until,
                ..book(draft, name)?
            };
            draft.put(Key::AlertRule(name.clone()), silenced);
        }
        AlertCommand::Raise { rule, subject, what } => raise(draft, rule, (subject, what))?,
        AlertCommand::End(rule, subject) => change(draft, rule, subject, |raised| {
            let ended = raised.ended.or(Some(now));
            Some(Raised { ended, ..raised })
        })?,
        AlertCommand::Forget(rule, subject) => change(draft, rule, subject, |raised| {
            Some(raised).filter(|raised| raised.ended.is_none())
        })?,
    }
    Ok(Answer::Done)
}

fn book(draft: &Draft<'_>, name: &str) -> Result<AlertBook, Stop> {
    draft.need(&Key::AlertRule(name.to_owned()), "alert rule", name)
}

fn put(draft: &mut Draft<'_>, rule: &AlertRule) -> Result<(), Stop> {
    check(rule)?;
    let place = Key::AlertRule(rule.name.clone());
    let known = draft.get::<AlertBook>(&place)?;
    if known.as_ref().is_some_and(|known| known.rule == *rule) {
        return Ok(());
    }
    let (silent_until, raised) = known.map_or((Timestamp::default(), BTreeMap::new()), |known| {
        (known.silent_until, known.raised)
    });
    let rule = rule.clone();
    draft.put(
        place,
        AlertBook {
            rule,
            silent_until,
            raised,
        },
    );
    Ok(())
}

fn check(rule: &AlertRule) -> Result<(), Rejection> {
    check_name("name", &rule.name)?;
    check_text("of", &rule.of)?;
    within(rule.receivers.len(), RECEIVERS_MAX, "receivers of an alert rule")?;
    rule.receivers
        .iter()
        .try_for_each(|name| check_label("receivers", name))?;
    let (limit, lasts, repeat) = (rule.limit, rule.lasts_micros, rule.repeat_micros);
    ensure(limit.is_finite() && limit >= 0.0, "limit", || {
        format!("{limit} is no number from zero on")
    })?;
    ensure((0..=LASTS_MICROS_MAX).contains(&lasts), "lasts_micros", || {
        format!("{lasts} is not from 0 to {LASTS_MICROS_MAX}, a day")
    })?;
    ensure(repeat >= MINUTE, "repeat_micros", || {
        format!("{repeat} is less than {MINUTE}, a minute")
    })
}

/// Raises an alert. One that was resolved but not yet reported as such resumes under the same id.
fn raise(draft: &mut Draft<'_>, rule: &str, (subject, what): (&String, &String)) -> Result<(), Stop> {
    check_text("subject", subject)?;
    check_text("what", what)?;
    let mut book = book(draft, rule)?;
    let known = book.raised.get(subject);
    if known.is_some_and(|raised| raised.ended.is_none()) {
        return Ok(());
    }
    let raised = Raised {
        since: known.map_or(draft.now, |known| known.since),
        what: what.clone(),
        ended: None,
    };
    book.raised.insert(subject.clone(), raised);
    within(book.raised.len(), RAISED_MAX, "alerts of one rule")?;
    draft.put(Key::AlertRule(rule.to_owned()), book);
    Ok(())
}

/// Changes an alert, or removes it if `changed` returns `None`. Without such an alert or rule there is nothing to do.
fn change(
    draft: &mut Draft<'_>,
    rule: &str,
    subject: &str,
    changed: impl FnOnce(Raised) -> Option<Raised>,
) -> Result<(), Stop> {
    let place = Key::AlertRule(rule.to_owned());
    let Some(mut book) = draft.get::<AlertBook>(&place)? else {
        return Ok(());
    };
    let Some(raised) = book.raised.remove(subject) else {
        return Ok(());
    };
    if let Some(raised) = changed(raised) {
        book.raised.insert(subject.to_owned(), raised);
    }
    draft.put(place, book);
    Ok(())
}
