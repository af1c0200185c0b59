//! Decides whether a producer's sequence number was used for other rows; see [`covey_state::rows::sequence_claim`].
//!
//! Each view keeps its own claims, in the group that the producer's name hashes to. That group keeps them when it is split. A push to a
//! stream claims its number in every view, and the oldest claim decides. So the decision stays the same when a view joins or leaves.
//!
//! Sources claim nothing: their sequence numbers are offsets, and a checkpoint fixes the rows of each. Neither do uploads, whose client
//! derives a producer name for one input, and numbers its batches itself.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::machine::output::CommandOutput;
use covey_state::producer::{PROJECT_PREFIX, is_upload};
use covey_state::row::DELETED;
use covey_state::rows::sequence_claim::{RowsDigest, SequenceClaim};
use covey_state::slot::slot_of;
use covey_state::{ClusterFeature, ClusterVersion, Command, GroupId, RequestId};
use futures::future::try_join_all;

use super::mapping::CREATED_TIME;
use super::{ClientPush, PushId, WriteMode, routing};
use crate::schema::Destination;

/// A request's use of a sequence number.
pub(super) struct SequenceUse {
    rows: RowsDigest,
    pub(super) row_count: u64,
    /// For each view, the group that has the claim and the request ID under which it is cached.
    homes: Vec<(GroupId, RequestId)>,
}

/// What to do with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is the first use of the number, or a retry of that.
    Write,
    /// The number belongs to other rows.
    Ignore,
}

impl SequenceUse {
    /// `None` if the push has no producer or no rows, if it belongs to an upload, or if the cluster does not support claims yet.
    pub(super) fn of(push: &ClientPush, destination: &Destination, version: ClusterVersion) -> Option<Self> {
        let PushId::Producer(producer, sequence) = &push.id else {
            return None;
        };
        if push.rows.is_empty() || is_upload(producer) || version.lacks(ClusterFeature::SequenceClaims) {
            return None;
        }
        // A push to a stream and a push to one of its views have different parts, so they have separate claims too.
        let through_stream = u32::from(!destination.members.is_empty());
        let home = |view: &InstalledView| {
            let group = view.span.root_of_slot(slot_of(producer.as_bytes()));
            let id = RequestId::Producer(claimant(view, producer), *sequence, through_stream);
            (group, id)
        };
        Some(Self {
            rows: digest(push),
            row_count: push.rows.len() as u64,
            homes: destination.views().map(home).collect(),
        })
    }

    /// Claims the number for these rows unless it is taken. That takes one commit.
    pub(super) async fn claim(&self, ctx: &Context, caller: &Caller) -> Result<Verdict, Failure> {
        // The audit log counts the rows, and not their claim.
        let caller = Caller::new(caller.request_id, "pushes", caller.deadline);
        let mut proposals = Vec::with_capacity(self.homes.len());
        for (group, id) in &self.homes {
            let command = Command::ClaimSequence(self.rows.clone());
            proposals.push(ctx.groups.propose(&caller, *group, id.clone(), command));
        }
        let mut claims = Vec::with_capacity(proposals.len());
        for applied in try_join_all(proposals).await? {
            let CommandOutput::SequenceClaim(claim) = applied.response else {
                let source = format!("unexpected response: {:?}", applied.response);
                return Err(Failure::internal("claiming a sequence number", source));
            };
            claims.push(claim);
        }
        Ok(verdict(&self.rows, &claims))
    }
}

fn verdict(rows: &RowsDigest, claims: &[SequenceClaim]) -> Verdict {
    match claims.iter().min_by_key(|claim| claim.at) {
        Some(oldest) if !oldest.rows.matches(rows) => Verdict::Ignore,
        Some(_) | None => Verdict::Write,
    }
}

/// The stored producer name for a view's claims. It must never change. A view from before cluster version 4 has no first ID.
fn claimant(view: &InstalledView, producer: &str) -> String {
    match view.first_id {
        Some(id) => format!("{PROJECT_PREFIX}#{}/claims:{producer}", id.get()),
        None => format!("{PROJECT_PREFIX}#/claims/{}:{producer}", view.definition.name),
    }
}

/// Covers the values, and the way they are cut into parts: the same rows in other parts would be stored twice.
fn digest(push: &ClientPush) -> RowsDigest {
    let mut shape = routing::cutting_inputs(&push.rows, push.bulk);
    shape.push(match push.mode {
        WriteMode::Complete | WriteMode::Load(_) => 0,
        WriteMode::Partial => 1,
        WriteMode::Merge => 2,
        WriteMode::MergeRestoring => 3,
    });
    // No catalog selects these columns, so a retry cannot gain or lose one.
    for name in [DELETED, CREATED_TIME] {
        shape.push(u8::from(push.rows.names().iter().any(|it| it == name)));
    }
    let names = push.rows.names().iter().map(String::as_str);
    let columns = push.rows.columns().iter().map(Vec::as_slice);
    RowsDigest::new(&shape, names.zip(columns))
}

#[cfg(test)]
mod tests {
    use covey_runtime::rows::TableRows;
    use covey_state::{Timestamp, Value};
    use covey_testkit::sample;

    use super::*;

    fn push(columns: Vec<(&str, Vec<Value>)>) -> ClientPush {
        let (names, columns) = columns
            .into_iter()
            .map(|(name, values)| (name.to_owned(), values))
            .unzip();
        let rows = TableRows::new("rows", names, columns).unwrap();
        ClientPush::new(PushId::Producer("till".to_owned(), 7), "weather".to_owned(), rows)
    }

    fn ids(count: i64) -> (&'static str, Vec<Value>) {
        ("id", (0..count).map(Value::Int64).collect())
    }

    fn claim(micros: i64, push: &ClientPush) -> SequenceClaim {
        SequenceClaim {
            at: Timestamp::from_micros(micros),
            rows: digest(push),
        }
    }

    fn second_use(first: &ClientPush, second: &ClientPush) -> Verdict {
        verdict(&digest(second), &[claim(0, first)])
    }

    #[test]
    fn the_oldest_claim_decides_for_all_views_of_a_stream() {
        let first = push(vec![ids(3)]);
        let other = push(vec![ids(1)]);
        let claims = [claim(20, &other), claim(10, &first)];
        assert_eq!(verdict(&digest(&first), &claims), Verdict::Write);
        assert_eq!(verdict(&digest(&other), &claims), Verdict::Ignore);
        assert_eq!(verdict(&digest(&other), &[]), Verdict::Write);
    }

    #[test]
    fn the_same_rows_are_ignored_only_if_they_would_become_other_parts() {
        for (rows, expected) in [(1_000, Verdict::Write), (1_001, Verdict::Ignore)] {
            let first = push(vec![ids(rows)]);
            let bulk = ClientPush {
                bulk: true,
                ..first.clone()
            };
            assert_eq!(second_use(&first, &bulk), expected, "{rows} rows");
        }
        for (bytes, expected) in [(100, Verdict::Write), (2_000, Verdict::Ignore)] {
            let notes = vec![Value::String("x".repeat(bytes)); 1_000];
            let wider = push(vec![ids(1_000), ("note", notes)]);
            assert_eq!(
                second_use(&push(vec![ids(1_000)]), &wider),
                expected,
                "{bytes} bytes"
            );
        }
    }

    #[test]
    fn an_added_column_is_a_retry_unless_it_changes_what_the_rows_mean() {
        for (name, expected) in [
            ("paid", Verdict::Write),
            (DELETED, Verdict::Ignore),
            (CREATED_TIME, Verdict::Ignore),
        ] {
            let wider = push(vec![ids(1), (name, vec![Value::Bool(true)])]);
            assert_eq!(second_use(&push(vec![ids(1)]), &wider), expected, "{name}");
        }
    }

    #[test]
    fn only_a_producer_with_rows_claims_and_only_at_version_5() {
        let view = Destination::view(sample::weather().into());
        let claims = |push: &ClientPush, version| SequenceUse::of(push, &view, version).is_some();
        let numbered = push(vec![ids(1)]);
        assert!(claims(&numbered, ClusterVersion::V5));
        assert!(!claims(&numbered, ClusterVersion::V4));
        assert!(!claims(&push(vec![ids(0)]), ClusterVersion::V5));
        let upload = ClientPush {
            id: PushId::Producer("till/0123456789abcdef".to_owned(), 7),
            ..numbered.clone()
        };
        assert!(!claims(&upload, ClusterVersion::V5));
        let unnumbered = ClientPush {
            id: PushId::Unique(1),
            ..numbered
        };
        assert!(!claims(&unnumbered, ClusterVersion::V5));
    }
}
