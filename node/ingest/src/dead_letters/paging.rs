//! Visits a view's dead letters one page per request, and deletes or updates those of a page.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_features::group::{DeadLetterEntry, LetterQuery, Query};
use covey_features::schema;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::dead_letter::{LetterOrigin, LetterPosition, LetterUpdate};
use covey_state::{ClusterFeature, Command, GroupId, Rejection, RequestId};
use uuid::Uuid;

/// A page of dead letters to replay or discard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// The view's name.
    pub view: String,
    /// The source that read them; empty for all dead letters.
    pub source: String,
    /// From the previous response; empty for the first page.
    pub page_token: String,
}

/// Selected dead letters of one group.
pub(super) struct Page {
    pub(super) view: Arc<InstalledView>,
    pub(super) group: GroupId,
    pub(super) letters: Vec<DeadLetterEntry>,
    /// Empty if this is the last page.
    pub(super) next_token: String,
}

/// Deletes a page of dead letters.
pub async fn discard(
    ctx: &Context,
    caller: &Caller,
    selection: &Selection,
) -> Result<v1::DiscardDeadLettersReply, Failure> {
    let page = Page::read(ctx, caller, selection).await?;
    let reasons = page.letters.iter().map(|entry| (entry.place, None)).collect();
    Ok(v1::DiscardDeadLettersReply {
        discarded: page.update(ctx, caller, reasons).await?,
        next_page_token: page.next_token,
    })
}

/// Deletes the selected dead letters of a source on all pages, except those that `keep` accepts. Of those for the same row in a
/// group, which different settings have decoded differently, only the newest stays.
pub(crate) async fn retain(
    ctx: &Context,
    caller: &Caller,
    mut selection: Selection,
    mut keep: impl FnMut(&LetterOrigin) -> bool + Send,
) -> Result<(), Failure> {
    let mut group = GroupId::CONTROL;
    let mut kept = BTreeMap::new();
    loop {
        let page = Page::read(ctx, caller, &selection).await?;
        let mut reasons = BTreeMap::new();
        if std::mem::replace(&mut group, page.group) != page.group {
            kept.clear();
        }
        for entry in &page.letters {
            let obsolete = entry.letter.origin().and_then(|origin| {
                if keep(origin) {
                    kept.insert((origin.unit.name.clone(), origin.position), entry.place)
                } else {
                    Some(entry.place)
                }
            });
            reasons.extend(obsolete.map(|place| (place, None)));
        }
        page.update(ctx, caller, reasons).await?;
        if page.next_token.is_empty() {
            return Ok(());
        }
        selection.page_token = page.next_token;
    }
}

impl Page {
    /// Reads the next page that is not empty before the source filter applies.
    pub(super) async fn read(ctx: &Context, caller: &Caller, selection: &Selection) -> Result<Self, Failure> {
        let version = ctx.control.current().version();
        if version.lacks(ClusterFeature::DeadLetterDetails) {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "cluster version".to_owned(),
                name: version.to_string(),
                state: "too old to replay or discard dead letters".to_owned(),
                hint: "let every node run the new release, then `covey upgrade finalize`".to_owned(),
            }));
        }
        let (first, position) = parse_token(&selection.page_token)?;
        let mut page = Self {
            view: schema::usable(ctx, caller, &selection.view).await?,
            group: first,
            letters: Vec::new(),
            next_token: String::new(),
        };
        let mut groups = super::groups_of(ctx, caller, &page.view).await?;
        groups.retain(|group| *group >= first);
        for group in groups {
            let from = if group == first { position } else { (0, 0) };
            let query = Query::LetterDetails(LetterQuery::From(page.view.id, from));
            page.letters = super::query_group(ctx, caller, group, query).await?;
            if let Some((index, ordinal)) = page.letters.last().map(|last| last.place) {
                page.group = group;
                page.next_token = format!("{}.{index}.{}", group.get(), ordinal + 1);
                break;
            }
        }
        page.letters.retain(|entry| {
            let source = entry.letter.origin().map(|origin| &origin.unit.source);
            selection.source.is_empty() || source == Some(&selection.source)
        });
        Ok(page)
    }

    /// Sets new reasons, or deletes the dead letters without one. Returns how many it deleted.
    pub(super) async fn update(
        &self,
        ctx: &Context,
        caller: &Caller,
        reasons: BTreeMap<LetterPosition, Option<String>>,
    ) -> Result<u64, Failure> {
        if reasons.is_empty() {
            return Ok(0);
        }
        let view = self.view.id;
        let command = Command::UpdateLetters(LetterUpdate { view, reasons });
        // A client's retry finds other dead letters on its page, so it must not get the response to its first attempt.
        let id = RequestId::Unique(Uuid::new_v4().as_u128(), 0);
        match ctx
            .groups
            .propose(caller, self.group, id, command)
            .await?
            .response
        {
            CommandOutput::Number(deleted) => Ok(deleted),
            other => {
                let source = format!("unexpected response: {other:?}");
                Err(Failure::internal("updating dead letters", source))
            }
        }
    }
}

/// The group and position at which a page starts. The control group precedes all others.
fn parse_token(token: &str) -> Result<(GroupId, LetterPosition), Failure> {
    if token.is_empty() {
        return Ok((GroupId::CONTROL, (0, 0)));
    }
    let parse = || -> Option<(GroupId, LetterPosition)> {
        let (group, position) = token.split_once('.')?;
        let (index, ordinal) = position.split_once('.')?;
        Some((
            GroupId::new(group.parse().ok()?),
            (index.parse().ok()?, ordinal.parse().ok()?),
        ))
    };
    parse()
        .ok_or_else(|| Failure::invalid("page_token", format!("`{token}` is not from a previous response")))
}
