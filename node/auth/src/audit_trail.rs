//! Lists and verifies the groups' audit trails.

mod newest;
mod readable;

use std::ops::ControlFlow;

use covey_cluster::Consistency;
use covey_proto::convert::access::{audit_record, parse_field, trail};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::project::Scope;
use covey_state::access::{Object, ObjectKind};
use covey_state::governance::audit::{AuditBounds, AuditRecord, AuditVerifier, SealedRecord};
use covey_state::{Digest, GroupId, Key, Record, Timestamp};
pub use newest::newest;
pub use readable::AuditAccess;
use tokio::sync::mpsc;
use tonic::Status;

/// Records per page.
const PAGE_SIZE: usize = 1_000;
/// The size of the field changes in one response, in bytes. Many gRPC clients accept only 4 MiB.
const REPLY_CHANGES_BYTES: usize = 1 << 20;
/// The maximum verification attempts when a trail's oldest records are deleted concurrently.
const VERIFY_ATTEMPTS_MAX: usize = 3;

/// A filter on audit records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditFilter {
    from: Timestamp,
    until: Timestamp,
    /// An empty string matches all records.
    by: String,
    operation: String,
    project: String,
    object: Option<Object>,
}

impl AuditFilter {
    /// The filter of a request in a project. Its object may have a stored name, or a name in the project that it
    /// filters by, or else in its own.
    pub fn new(request: v1::ListAuditRequest, scope: &Scope) -> Result<Self, Failure> {
        let scope = match request.project.as_str() {
            "" => scope.clone(),
            project => Scope::new(project),
        };
        let object = match request.object.as_str() {
            "" => None,
            object => Some(stored(parse_field(object, "object")?, &scope)),
        };
        Ok(Self {
            from: Timestamp::from_micros(request.from_micros.unwrap_or(i64::MIN)),
            until: Timestamp::from_micros(request.until_micros.unwrap_or(i64::MAX)),
            by: request.by,
            object,
            operation: request.operation,
            project: request.project,
        })
    }

    /// Whether a record matches. `project` owns its object.
    fn includes(&self, record: &AuditRecord, project: Option<&str>) -> bool {
        let is_about = |object: &Object| {
            object.kind == record.object.kind && (object.name.is_none() || object.name == record.object.name)
        };
        (self.from..self.until).contains(&record.at)
            && (self.by.is_empty() || self.by == record.by)
            && self.object.as_ref().is_none_or(is_about)
            && (self.project.is_empty() || project == Some(self.project.as_str()))
            && (self.operation.is_empty() || self.operation == record.operation_or_permission().name)
    }
}

fn stored(Object { kind, name }: Object, scope: &Scope) -> Object {
    let name = name.map(|name| match kind {
        ObjectKind::Job | ObjectKind::Experiment => {
            scope.resolve_label(scope.display_label(&*name)).into_owned()
        }
        _ if kind.is_owned() => scope.resolve(&name).into_owned(),
        _ => name,
    });
    Object { kind, name }
}

/// Streams the matching records of all groups, page by page. Stops early if the receiver is dropped.
pub async fn list(
    context: &Context,
    caller: &Caller,
    selection: (&AuditFilter, &AuditAccess),
    replies: &mpsc::Sender<Result<v1::ListAuditReply, Status>>,
) -> Result<(), Failure> {
    for group in groups(context) {
        for from in [
            Key::Audit(0),
            Key::AuditCount(Timestamp::MIN, Digest::new([0; 32])),
        ] {
            let mut next = Some(from);
            while let Some(from) = next {
                let page = read_page(context, caller, group, from).await?;
                next = match page.last() {
                    Some((key, _)) if page.len() == PAGE_SIZE => Some(successor(key)),
                    _ => None,
                };
                let mut records = Vec::new();
                let mut bytes = 0;
                let count = page.len();
                for (position, (key, record)) in page.into_iter().enumerate() {
                    if let Some(record) = convert_if_matching(group, selection, &key, record) {
                        bytes += changes_bytes(&record);
                        records.push(record);
                    }
                    if !records.is_empty() && (bytes >= REPLY_CHANGES_BYTES || position + 1 == count) {
                        let records = std::mem::take(&mut records);
                        bytes = 0;
                        if replies.send(Ok(v1::ListAuditReply { records })).await.is_err() {
                            return Ok(());
                        }
                    }
                }
            }
        }
    }
    Ok(())
}

/// The size of a record's changes, and of the detail that summarizes them.
fn changes_bytes(record: &v1::AuditRecord) -> usize {
    let changes = record.changes.iter();
    let sizes = changes.map(|it| it.field.len() + it.before.len() + it.after.len());
    record.detail.len() + sizes.sum::<usize>()
}

fn convert_if_matching(
    group: GroupId,
    (filter, access): (&AuditFilter, &AuditAccess),
    key: &Key,
    record: Record,
) -> Option<v1::AuditRecord> {
    let (record, sealed) = match (key, record) {
        (Key::Audit(number), Record::Audit(sealed)) => {
            let SealedRecord { record, seal } = *sealed;
            (record, Some((*number, seal)))
        }
        (Key::AuditCount(..), Record::AuditCount(record)) => (*record, None),
        _ => return None,
    };
    let is_listed = access.allows(&record) && filter.includes(&record, access.project_of(&record).as_deref());
    is_listed.then(|| audit_record(group, record, sealed))
}

/// The smallest key after an audit trail key.
fn successor(key: &Key) -> Key {
    if let Key::AuditCount(span, common) = key {
        let mut bytes = *common.as_bytes();
        for byte in bytes.iter_mut().rev() {
            *byte = byte.wrapping_add(1);
            if *byte > 0 {
                return Key::AuditCount(*span, Digest::new(bytes));
            }
        }
        return Key::AuditCount(span.plus_micros(1), Digest::new(bytes));
    }
    match key {
        Key::Audit(number) => Key::Audit(number + 1),
        other => other.clone(),
    }
}

/// Verifies the hash chain of every group.
pub async fn verify(context: &Context, caller: &Caller) -> Result<v1::VerifyAuditReply, Failure> {
    let mut trails = Vec::new();
    for group in groups(context) {
        trails.push(verify_group(context, caller, group).await?);
    }
    Ok(v1::VerifyAuditReply { trails })
}

async fn verify_group(
    context: &Context,
    caller: &Caller,
    group: GroupId,
) -> Result<v1::verify_audit_reply::Trail, Failure> {
    let mut book = read_head(context, caller, group).await?;
    for _ in 1..VERIFY_ATTEMPTS_MAX {
        let found = check(context, caller, group, book.clone()).await?;
        let newer = self::read_head(context, caller, group).await?;
        let first = |book: &Option<AuditBounds>| book.as_ref().map(|book| book.first);
        if found.broken == 0 || first(&newer) == first(&book) {
            return Ok(found);
        }
        book = newer;
    }
    check(context, caller, group, book).await
}

async fn read_head(
    context: &Context,
    caller: &Caller,
    group: GroupId,
) -> Result<Option<AuditBounds>, Failure> {
    let consistency = Consistency::Linearizable;
    let found = context
        .groups
        .get(caller, group, Key::AuditBounds, consistency)
        .await?;
    Ok(match found {
        Some(Record::AuditBounds(book)) => Some(book),
        _ => None,
    })
}

/// Verifies the records up to the end recorded in `book`. Later ones are left to the next check.
async fn check(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    book: Option<AuditBounds>,
) -> Result<v1::verify_audit_reply::Trail, Failure> {
    let mut check = AuditVerifier::new(book);
    let end = check.bounds().next;
    let mut next = Some(Key::Audit(0));
    while let Some(from) = next {
        let page = read_page(context, caller, group, from).await?;
        next = match page.last() {
            Some((key, _)) if page.len() == PAGE_SIZE => Some(successor(key)),
            _ => None,
        };
        let ended = page.iter().try_for_each(|(key, record)| match (key, record) {
            (Key::Audit(number), Record::Audit(sealed)) if *number < end => {
                check.verify_record(*number, sealed)
            }
            _ => ControlFlow::Break(()),
        });
        if ended.is_break() {
            break;
        }
    }
    let (book, checked) = check.finish();
    Ok(trail(group, &book, &checked))
}

async fn read_page(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    from: Key,
) -> Result<Vec<(Key, Record)>, Failure> {
    let consistency = Consistency::Linearizable;
    context
        .groups
        .scan(caller, group, from, same_kind, PAGE_SIZE, consistency)
        .await
}

/// All groups of the cluster, the control group first.
fn groups(context: &Context) -> Vec<GroupId> {
    context.control.current().placements.keys().copied().collect()
}

#[cfg(test)]
mod tests {
    use covey_state::RequestId;
    use covey_state::access::{Action, Method};
    use covey_state::governance::audit::{Operation, Outcome};

    use super::*;

    fn record(by: &str, object: Object, at: i64) -> AuditRecord {
        AuditRecord {
            at: Timestamp::from_micros(at),
            by: by.to_owned(),
            method: Method::Token,
            source: String::new(),
            action: Action::Alter,
            object,
            outcome: Outcome::Done,
            request: RequestId::Unique(1, 0),
            times: 1,
            before: None,
            after: None,
            change: None,
            operation: None,
        }
    }

    #[test]
    fn records_are_filtered_by_time_user_and_object() {
        let filter = |object: &str, by: &str| {
            let request = v1::ListAuditRequest {
                from_micros: Some(10),
                until_micros: Some(20),
                by: by.to_owned(),
                object: object.to_owned(),
                ..v1::ListAuditRequest::default()
            };
            AuditFilter::new(request, &Scope::default())
        };
        let fraud = |by, at| record(by, Object::named(ObjectKind::Model, "fraud"), at);
        let one = filter("model/fraud", "ada").unwrap();
        let includes = |record: AuditRecord| one.includes(&record, None);
        assert!(includes(fraud("ada", 10)));
        assert!(!includes(fraud("ada", 20)) && !includes(fraud("ada", 9)));
        assert!(!includes(fraud("eve", 10)));
        assert!(!includes(record(
            "ada",
            Object::named(ObjectKind::Model, "churn"),
            10
        )));
        assert!(filter("model", "").unwrap().includes(&fraud("eve", 10), None));
        assert!(
            filter("modle", "")
                .unwrap_err()
                .to_string()
                .starts_with("object is invalid: `modle`")
        );
    }

    #[test]
    fn records_are_filtered_by_operation_and_project_and_local_names_are_resolved() {
        let filter = |operation: &str| {
            let request = v1::ListAuditRequest {
                object: "model/fraud".to_owned(),
                operation: operation.to_owned(),
                project: "risk".to_owned(),
                ..v1::ListAuditRequest::default()
            };
            AuditFilter::new(request, &Scope::default()).unwrap()
        };
        let old = record("ada", Object::named(ObjectKind::Model, "risk.fraud"), 10);
        let new = AuditRecord {
            operation: Some(Operation::new("set alias", "champion to version 2")),
            ..old.clone()
        };
        assert!(filter("set alias").includes(&new, Some("risk")));
        assert!(!filter("set alias").includes(&new, Some("ads")));
        assert!(!filter("set alias").includes(&old, Some("risk")));
        assert!(filter("alter model").includes(&old, Some("risk")));
    }

    #[test]
    fn pagination_resumes_after_the_last_key() {
        let count = |micros, last| {
            let mut common = [255; 32];
            common[31] = last;
            Key::AuditCount(Timestamp::from_micros(micros), Digest::new(common))
        };
        assert_eq!(successor(&Key::Audit(7)), Key::Audit(8));
        assert_eq!(successor(&count(5, 1)), count(5, 2));
        let last_of_all = Key::AuditCount(Timestamp::from_micros(6), Digest::new([0; 32]));
        assert_eq!(successor(&count(5, 255)), last_of_all);
    }
}
