//! The caller of a request: the user, the request id and the deadline, and for the audit trail where the request comes from.

mod origin;

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use covey_proto::metadata::{REQUEST_ID, USER};
use covey_state::access::project::Scope;
use covey_state::access::{Action, Method, Object, WorkOwner};
use covey_state::jobs::job::Job;
use covey_state::{Digest, GroupId, RequestId};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tracing::Span;
use uuid::Uuid;

use crate::error::Failure;
use crate::memory::{Budget, Lease, LeaseOwner, Purpose};
use crate::metrics::Maintenance;
use crate::scheduler::Class;
use crate::trace::{SpanGuard, Trace};

pub use origin::RuleDenial;

/// The timeout of requests that set no deadline of their own.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);
/// The first part number that `next_request_id` assigns. Smaller numbers are for callers that number the parts themselves.
const FIRST_PART: u32 = 1 << 16;

/// The sender of a client request, as identified by the admission middleware.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sender {
    /// The authentication method.
    pub method: Method,
    /// The address that the request came from, without a port; empty if it is not known.
    pub source: String,
    /// The sender's stored row quota, if any.
    pub stored_rows_max: Option<u64>,
    /// The digest of its API token, if it presented one.
    pub token: Option<Digest>,
    /// Its groups, according to its certificate or identity provider.
    pub groups: BTreeSet<String>,
}

/// What the parts of a request record together.
#[derive(Debug)]
struct Progress {
    next_part: AtomicU32,
    staleness_micros: AtomicU64,
    incomplete_views: Mutex<BTreeSet<String>>,
    has_fallen_back: AtomicBool,
    has_fallback_prediction: AtomicBool,
    is_overloaded: AtomicBool,
    may_be_outage: AtomicBool,
    /// The first rejection by a security rule.
    rule_denial: OnceLock<Box<RuleDenial>>,
}

/// The caller of one request. Clones share the counter of part numbers and the memory that the request has reserved.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The id of the request, which is the same in all its retries.
    pub request_id: u128,
    /// The name of the user, or of the internal driver.
    pub by: Arc<str>,
    /// The time after which the response is useless.
    pub deadline: Instant,
    /// The span of the request at this node, if it is traced.
    pub trace: Option<Arc<Trace>>,
    progress: Arc<Progress>,
    /// Whether linearizable reads of records may fall back to stale state.
    allows_stale: bool,
    /// The reserved memory. It is released with the last clone; one clone is kept until the response has been sent.
    lease: Arc<Mutex<Option<Lease>>>,
    /// The scheduler's class of the request.
    class: Class,
    /// Whether the request was shed, and may only get the fallback of its deployment.
    is_for_fallback: bool,
    /// The request's slot in admission control, and the same slot if this clone keeps it taken.
    slot: Option<Weak<dyn Any + Send + Sync>>,
    _kept_slot: Option<Arc<dyn Any + Send + Sync>>,
    /// The same for a write's place in the scheduler.
    place: Option<Weak<dyn Any + Send + Sync>>,
    _kept_place: Option<Arc<dyn Any + Send + Sync>>,
    /// The sender; `None` for the internal drivers.
    sender: Option<Arc<Sender>>,
    /// The request's action and object: the first permission that it needs.
    operation: Arc<OnceLock<(Action, Object)>>,
    /// The object of this part of the request, if it has several.
    object: Option<Object>,
    /// The operation that this part implements, if its command does not show that.
    implements: Option<(Action, &'static str)>,
    /// The background work that it stands for, if that is audited.
    work: Option<Arc<origin::Work>>,
    /// The owner of the object for which an internal driver acts.
    owner: Option<WorkOwner>,
    /// The batch prediction whose rows it scores.
    batch_job: Option<Arc<Job>>,
    /// The project of the request.
    scope: Scope,
    /// Whether lists cover all projects.
    lists_all_projects: bool,
    /// Whether the records that it lists are only shown to the client.
    is_listing: bool,
    /// The tenant whose request IDs are kept apart from all others, if any.
    tenant: Option<Arc<str>>,
    /// The groups that its lists and walks leave out.
    skipped: Option<Arc<BTreeSet<GroupId>>>,
    /// The operation under which its reads and commits are counted.
    maintenance: Option<Maintenance>,
}

impl Caller {
    /// A caller with a given request id.
    pub fn new(request_id: u128, by: impl Into<Arc<str>>, deadline: Instant) -> Self {
        Self {
            request_id,
            by: by.into(),
            deadline,
            trace: None,
            progress: Arc::new(Progress {
                next_part: AtomicU32::new(FIRST_PART),
                staleness_micros: AtomicU64::new(0),
                incomplete_views: Mutex::default(),
                has_fallen_back: AtomicBool::new(false),
                has_fallback_prediction: AtomicBool::new(false),
                is_overloaded: AtomicBool::new(false),
                may_be_outage: AtomicBool::new(false),
                rule_denial: OnceLock::new(),
            }),
            allows_stale: false,
            lease: Arc::default(),
            class: Class::Control,
            is_for_fallback: false,
            slot: None,
            _kept_slot: None,
            place: None,
            _kept_place: None,
            sender: None,
            operation: Arc::default(),
            object: None,
            implements: None,
            work: None,
            owner: None,
            batch_job: None,
            scope: Scope::default(),
            lists_all_projects: false,
            is_listing: false,
            tenant: None,
            skipped: None,
            maintenance: None,
        }
    }

    /// The same caller, whose reads and commits are counted as the work of an operation.
    #[must_use]
    pub fn for_maintenance(mut self, operation: impl Into<Option<Maintenance>>) -> Self {
        self.maintenance = operation.into();
        self
    }

    /// The operation under which its reads and commits are counted.
    pub const fn maintenance(&self) -> Option<Maintenance> {
        self.maintenance
    }

    /// The same caller, whose lists and walks leave out these groups. It must not conclude that a record does not exist.
    #[must_use]
    pub fn skipping(mut self, groups: BTreeSet<GroupId>) -> Self {
        self.skipped = (!groups.is_empty()).then(|| Arc::new(groups));
        self
    }

    /// The groups that it leaves out.
    pub fn skipped(&self) -> BTreeSet<GroupId> {
        self.skipped.as_deref().cloned().unwrap_or_default()
    }

    /// Whether it leaves out a group.
    pub fn skips(&self, group: GroupId) -> bool {
        self.skipped
            .as_ref()
            .is_some_and(|groups| groups.contains(&group))
    }

    /// The project of the request. It is the default project for internal drivers and on peers, which use stored names.
    pub const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Sets the project of the request.
    pub fn set_scope(&mut self, scope: Scope) {
        self.scope = scope;
    }

    /// Whether lists cover all projects instead of the request's own.
    pub const fn lists_all_projects(&self) -> bool {
        self.lists_all_projects
    }

    /// The same caller for a list request. Unless that covers all projects, it reads only the home of its own, so that the other
    /// homes need not be available.
    #[must_use]
    pub fn for_listing(mut self) -> Self {
        self.is_listing = true;
        self
    }

    pub(crate) const fn lists_one_home(&self) -> bool {
        self.is_listing && !self.lists_all_projects
    }

    /// Makes lists cover all projects.
    pub const fn list_all_projects(&mut self) {
        self.lists_all_projects = true;
    }

    /// Replaces the request ID with one that no other tenant can choose. Requests are deduplicated by ID alone, so the cached
    /// response for one tenant would otherwise apply to another.
    pub fn isolate(&mut self, tenant: &str) {
        self.tenant = Some(tenant.into());
        self.request_id = self.isolated_id(self.request_id);
    }

    /// The ID under which a request ID from the caller's message is deduplicated.
    pub fn isolated_id(&self, id: u128) -> u128 {
        let Some(tenant) = &self.tenant else { return id };
        let digest = Digest::of(&[&id.to_be_bytes()[..], tenant.as_bytes()].concat());
        let (first, _) = digest
            .as_bytes()
            .split_first_chunk()
            .expect("a digest has 32 bytes");
        u128::from_be_bytes(*first)
    }

    /// Sets the caller's authenticated identity.
    pub fn set_identity(&mut self, by: &str, sender: Sender) {
        if *self.by != *by {
            self.by = by.into();
        }
        self.sender = Some(Arc::new(sender));
    }

    /// Records the request's action and object. Only the first call takes effect.
    pub fn set_operation(&self, action: Action, object: Object) {
        // A stream may act on several objects. Writers override the object for each part.
        let _ = self.operation.set((action, object));
    }

    /// The same caller for the part of the request that concerns this object.
    #[must_use]
    pub fn for_object(&self, object: Object) -> Self {
        Self {
            object: Some(object),
            ..self.clone()
        }
    }

    /// The caller's quota account and stored row quota, if it has one.
    pub fn stored_rows_max(&self) -> Option<(String, u64)> {
        let sender = self.sender.as_ref()?;
        let quota = sender.stored_rows_max?;
        Some((sender.method.account(&self.by)?, quota))
    }

    /// The same request with its part numbers reset and a new deadline.
    #[must_use]
    pub fn restart(&self, deadline: Instant) -> Self {
        Self {
            sender: self.sender.clone(),
            operation: Arc::clone(&self.operation),
            object: self.object.clone(),
            work: self.work.clone(),
            owner: self.owner.clone(),
            batch_job: self.batch_job.clone(),
            trace: self.trace.clone(),
            scope: self.scope.clone(),
            lists_all_projects: self.lists_all_projects,
            tenant: self.tenant.clone(),
            skipped: self.skipped.clone(),
            maintenance: self.maintenance,
            ..Self::new(self.request_id, self.by.clone(), deadline)
        }
    }

    /// An internal driver of this node, with a new request id and the default deadline.
    pub fn internal(by: &str) -> Self {
        Self::new(Uuid::new_v4().as_u128(), by, Instant::now() + DEADLINE_DEFAULT)
    }

    /// The caller of a gRPC request, as determined by the admission middleware.
    pub fn of<T>(request: &tonic::Request<T>) -> Self {
        match request.extensions().get::<Self>() {
            Some(caller) => caller.clone(),
            None => Self::internal("anonymous"),
        }
    }

    /// The name under which this request reserves memory.
    pub fn holder(&self) -> LeaseOwner<'_> {
        LeaseOwner {
            caller: &self.by,
            request: self.request_id,
            is_read: self.class == Class::Read,
        }
    }

    /// Sets the scheduler's class of the request.
    pub const fn set_class(&mut self, class: Class) {
        self.class = class;
    }

    /// The same caller for a request that was shed, and may only get the fallback of its deployment.
    #[must_use]
    pub fn for_fallback(&self) -> Self {
        Self {
            is_for_fallback: true,
            ..self.clone()
        }
    }

    pub const fn is_for_fallback(&self) -> bool {
        self.is_for_fallback
    }

    /// Sets the request's slot in admission control, which is freed when the response has been sent.
    pub fn set_slot(&mut self, slot: Weak<dyn Any + Send + Sync>) {
        self.slot = Some(slot);
    }

    pub(crate) fn set_place(&mut self, place: Weak<dyn Any + Send + Sync>) {
        self.place = Some(place);
    }

    /// The same caller for work that may outlive the request. The request counts against its limits until that work ends.
    #[must_use]
    pub fn keeping_slot(&self) -> Self {
        Self {
            _kept_slot: self.slot.as_ref().and_then(Weak::upgrade),
            _kept_place: self.place.as_ref().and_then(Weak::upgrade),
            ..self.clone()
        }
    }

    /// Records that the request was shed, for the response headers.
    pub fn record_overload(&self) {
        self.progress.is_overloaded.store(true, Ordering::Relaxed);
    }

    /// Records a write to a group whose leader this node does not know. If it times out, the cause need not be load.
    pub(crate) fn record_possible_outage(&self) {
        self.progress.may_be_outage.store(true, Ordering::Relaxed);
    }

    pub(crate) fn may_have_met_outage(&self) -> bool {
        self.progress.may_be_outage.load(Ordering::Relaxed)
    }

    /// Whether a node has shed the request.
    pub fn has_met_overload(&self) -> bool {
        self.progress.is_overloaded.load(Ordering::Relaxed)
    }

    /// Reserves memory for this request until its response has been sent. Fails immediately if there is not enough.
    pub fn reserve(&self, budget: &Budget, purpose: Purpose, bytes: u64) -> Result<(), Failure> {
        let mut held = self.lock_lease();
        match &*held {
            Some(lease) => lease.grow(purpose, bytes)?,
            None => *held = Some(budget.reserve(self.holder(), purpose, bytes)?),
        }
        Ok(())
    }

    /// Keeps this reserved memory as well until the response has been sent.
    pub fn hold(&self, lease: Lease) {
        let mut held = self.lock_lease();
        match &*held {
            Some(existing) => existing.absorb(&lease),
            None => *held = Some(lease),
        }
    }

    /// The same caller without reserved memory, for an attempt that may fail and be repeated.
    #[must_use]
    pub fn attempt(&self) -> Self {
        Self {
            lease: Arc::default(),
            ..self.clone()
        }
    }

    /// Takes over the memory that a successful attempt has reserved.
    pub fn adopt(&self, attempt: &Self) {
        let taken = attempt.lock_lease().take();
        if let Some(lease) = taken {
            self.hold(lease);
        }
    }

    fn lock_lease(&self) -> MutexGuard<'_, Option<Lease>> {
        self.lease.lock()
    }

    /// The same caller, with the earlier of its deadline and this one.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Instant) -> Self {
        self.deadline = self.deadline.min(deadline);
        self
    }

    /// The same caller, whose linearizable reads of records fall back to stale state if there is no quorum. Such a read must not
    /// decide a write.
    #[must_use]
    pub fn allowing_stale(mut self) -> Self {
        self.allows_stale = true;
        self
    }

    pub(crate) const fn allows_stale(&self) -> bool {
        self.allows_stale
    }

    pub(crate) fn mark_fallen_back(&self) {
        self.progress.has_fallen_back.store(true, Ordering::Relaxed);
    }

    /// Whether a linearizable read of this request has fallen back to stale state.
    pub fn has_fallen_back(&self) -> bool {
        self.progress.has_fallen_back.load(Ordering::Relaxed)
    }

    /// Records that a deployment's fallback made a prediction, for the response headers.
    pub fn record_fallback_prediction(&self) {
        self.progress
            .has_fallback_prediction
            .store(true, Ordering::Relaxed);
    }

    /// Whether a deployment's fallback made a prediction for this request.
    pub fn has_fallback_prediction(&self) -> bool {
        self.progress.has_fallback_prediction.load(Ordering::Relaxed)
    }

    /// Records the staleness of data that this request has read, for the response headers.
    pub fn record_staleness(&self, staleness: Duration) {
        let micros = u64::try_from(staleness.as_micros()).unwrap_or(u64::MAX);
        self.progress
            .staleness_micros
            .fetch_max(micros, Ordering::Relaxed);
    }

    /// Records that this request has read a view that is incomplete after a recovery, for the response headers.
    pub fn record_incomplete_view(&self, view: &str) {
        self.progress.incomplete_views.lock().insert(view.to_owned());
    }

    /// The recorded incomplete views.
    pub fn incomplete_views(&self) -> Vec<String> {
        self.progress.incomplete_views.lock().iter().cloned().collect()
    }

    /// The largest recorded staleness; [`Duration::MAX`] if one was unknown.
    pub fn staleness(&self) -> Duration {
        match self.progress.staleness_micros.load(Ordering::Relaxed) {
            u64::MAX => Duration::MAX,
            micros => Duration::from_micros(micros),
        }
    }

    /// Starts the span of a step that handles this many rows, if the request is traced.
    pub fn span(&self, name: &'static str, rows: usize) -> Option<SpanGuard> {
        self.trace.as_ref().map(|trace| trace.step(name, rows))
    }

    /// The span in which to log a warning or an error, so that the line has the request ID. An online read has no span of its
    /// own by default, so this creates one.
    pub fn log_span(&self) -> Span {
        let current = Span::current();
        if !current.is_none() {
            return current;
        }
        let id = format!("{:032x}", self.request_id);
        tracing::error_span!("request", %id, by = %self.by)
    }

    /// The time until the deadline.
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// A new id for the next part of this request.
    pub fn next_request_id(&self) -> RequestId {
        self.request_part(self.progress.next_part.fetch_add(1, Ordering::Relaxed))
    }

    /// The id of a part that the caller numbers itself; `part` must be below 65,536.
    pub fn request_part(&self, part: u32) -> RequestId {
        RequestId::Unique(self.request_id, part)
    }

    /// A request to another node on behalf of this caller, with the same request id, the same user and the remaining time.
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(self.remaining());
        let id = format!("{:032x}", self.request_id);
        let metadata = request.metadata_mut();
        metadata.insert(REQUEST_ID, id.parse().expect("hexadecimal digits are ASCII"));
        if let Ok(user) = self.by.parse::<MetadataValue<Ascii>>() {
            metadata.insert(USER, user);
        }
        for (name, value) in self.trace.iter().flat_map(|trace| trace.headers()) {
            if let Ok(value) = value.parse::<MetadataValue<Ascii>>() {
                metadata.insert(name, value);
            }
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedLog(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedLog {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn request_id_is_stable_within_a_tenant_and_differs_between_tenants() {
        let id_of = |tenant: &str| {
            let mut caller = Caller::new(7, "ada", Instant::now());
            caller.isolate(tenant);
            assert_eq!(caller.isolated_id(7), caller.request_id);
            caller.request_id
        };
        assert_eq!(id_of("risk"), id_of("risk"));
        assert!(id_of("risk") != id_of("ads") && id_of("risk") != 7);
        assert_eq!(Caller::internal("ada").isolated_id(7), 7);
    }

    #[test]
    fn errors_have_the_request_id_once_whether_or_not_its_span_is_enabled() {
        let caller = Caller::internal("ada");
        let log = CapturedLog::default();
        let id = format!("{:032x}", caller.request_id);
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone());
        tracing::subscriber::with_default(subscriber.finish(), || {
            let fail = || caller.log_span().in_scope(|| tracing::error!("failed"));
            tracing::debug_span!("request", %id).in_scope(fail);
            tracing::info_span!("request", %id).in_scope(fail);
        });
        let text = String::from_utf8(log.0.lock().clone()).unwrap();
        let counts: Vec<usize> = text.lines().map(|line| line.matches(&id).count()).collect();
        assert_eq!(counts, [1, 1], "{text}");
    }
}
