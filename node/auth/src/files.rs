//! Authorizes access to stored files, for every protocol, by the objects that own them.
//!
//! Files are content-addressed, so a chunk can have several owners or none. A caller may read a chunk if it may read any one owner, or
//! has uploaded the chunk itself. A chunk without an owner may have belonged to any object, and requires permission to read all of them
//! in every project.
//! A caller that may take backups may read every chunk.
//!
//! Invariants: knowing a hash grants nothing; only the chunk list of a client's manifest is used, never its name or file hash; attaching a
//! file to an object or using it as an input requires the same permission as downloading it; downloads and denials are audited.

mod owner;
mod owner_cache;
mod search;
mod uploads;

use bytes::Bytes;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::{Artifact, ModelVersion};
use covey_state::{Key, RequestId};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt as _};

use super::{Authorizer, PiiPolicy, Requester};
use owner::Decision;
pub(super) use owner_cache::OwnerCache;
use search::Search;

/// The RPC whose permissions give access to all stored data.
const BACKUP: &str = "covey.v1.Cluster/BackupGroup";
/// The kinds of objects that a file without an owner may have come from. Deployments stand for their batch predictions.
const OWNER_KINDS: [ObjectKind; 4] = [
    ObjectKind::Dataset,
    ObjectKind::Model,
    ObjectKind::Experiment,
    ObjectKind::Deployment,
];

/// The reason for denying a file without an owner. A file of another project gets the same, which does not confirm its content.
const NO_OWNER: &str = "it belongs to no object in your projects, and no running node has a record of this account uploading it; upload it again, because unreferenced uploads are garbage-collected";

/// The content of a file, chunk by chunk.
type Content = BoxStream<'static, Result<Bytes, Failure>>;

/// One request's access to stored files.
pub struct FileAccess {
    context: Context,
    authorizer: Authorizer,
    requester: Requester,
    caller: Caller,
    pii_policy: PiiPolicy,
}

impl FileAccess {
    /// Creates the file access for a request.
    pub fn new(authorizer: &Authorizer, requester: &Requester, caller: &Caller) -> Self {
        Self {
            context: authorizer.context().clone(),
            authorizer: authorizer.clone(),
            requester: requester.clone(),
            caller: caller.clone(),
            pii_policy: PiiPolicy::for_request(authorizer, requester, caller.request_id),
        }
    }

    /// Streams a file that the client has identified by its manifest.
    pub async fn download(&self, file: Artifact) -> Result<Content, Failure> {
        if self.requester.is_authenticated() {
            let mut search = Search::new(self, &file);
            if self.may_back_up() {
                // The owner is needed only for the audit record, so a backup does not depend on finding it.
                if let Err(failure) = search.find_owners_for_audit().await {
                    tracing::debug!(error = chain(&failure), "owner of a downloaded file not found");
                }
            } else {
                self.authorize(&mut search, &file).await?;
            }
            if search.owners.is_empty() || !search.pending.is_empty() {
                self.audit_read(Object::all(ObjectKind::Artifact));
            }
            search.owners.into_iter().for_each(|owner| self.audit_read(owner));
        }
        Ok(self.context.artifacts.chunks(file.chunks).boxed())
    }

    /// Streams a file that this node has read from the record at `owner`.
    pub async fn download_from(&self, owner: &Key, file: Artifact) -> Result<Content, Failure> {
        self.check_download(owner, &file).await?;
        let artifacts = self
            .context
            .artifacts
            .in_group(self.context.groups.group_of_key(owner));
        Ok(artifacts.chunks(file.chunks).boxed())
    }

    /// Authorizes and audits a read of a file that this node has found in the record at `owner`.
    pub fn check_download<'a>(
        &'a self,
        owner: &'a Key,
        file: &'a Artifact,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if self.requester.is_authenticated() {
                let record = self.record(owner).await?;
                let record = record.ok_or_else(|| Failure::not_found("file", &file.name))?;
                match self.decide(owner, &record, file).await? {
                    Decision::Allow(object) => self.audit_read(object),
                    Decision::Deny(object, reason) => return Err(self.deny(object, file, &reason)),
                }
            }
            Ok(())
        })
    }

    /// Checks that the caller may read the files that its request attaches to an object or uses as inputs.
    pub fn check_inputs<'a>(&'a self, files: &'a [Artifact]) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if !self.requester.is_authenticated() || self.may_back_up() {
                return Ok(());
            }
            for file in files {
                let mut search = Search::new(self, file);
                // Inputs have usually just been uploaded to this node, which saves the search.
                self.remove_local_uploads(&mut search.pending);
                self.authorize(&mut search, file).await?;
                search.owners.into_iter().for_each(|owner| self.audit_read(owner));
            }
            Ok(())
        })
    }

    /// Checks that copying versions between two models gives the caller no new files. Copies keep their lineage, and with it their PII
    /// restrictions.
    pub fn check_model_copy(&self, from: &str, to: &str) -> Result<(), Failure> {
        if !self.may(Action::Read, &Object::named(ObjectKind::Model, to)) {
            return Ok(());
        }
        let needed = [(Action::Read, Object::named(ObjectKind::Model, from))];
        self.authorizer
            .authorize(&self.requester, self.caller.request_id, &needed)
    }

    /// Whether a version's example files have PII that the caller may not read.
    pub fn hides_examples(&self, version: &ModelVersion) -> bool {
        !self.pii_policy.hidden_in_examples(version).is_empty()
    }

    /// Whether the caller may register Python code as a version of this model.
    pub fn may_run_python(&self, model: &str) -> bool {
        !self.requester.is_authenticated() || self.may(Action::Run, &Object::named(ObjectKind::Model, model))
    }

    /// Like [`Self::may_run_python`], but a denial is audited and names the permission.
    pub fn check_run_python(&self, model: &str) -> Result<(), Failure> {
        self.check(Action::Run, Object::named(ObjectKind::Model, model))
    }

    /// Checks that the caller may bind a model to this feature service.
    pub fn check_read_service(&self, service: &str) -> Result<(), Failure> {
        self.check(Action::Read, Object::named(ObjectKind::Service, service))
    }

    /// Checks a permission that the authorization table cannot derive from the request.
    pub fn check(&self, action: Action, object: Object) -> Result<(), Failure> {
        if !self.requester.is_authenticated() {
            return Ok(());
        }
        let needed = [(action, object)];
        self.authorizer
            .authorize(&self.requester, self.caller.request_id, &needed)
    }

    /// Audits a rejected request that would have copied the rows of a training set.
    pub fn audit_denied_dataset(&self, name: &str) {
        let dataset = Object::named(ObjectKind::Dataset, name);
        self.authorizer
            .audit_denied_read(&self.requester, dataset, self.request_id());
    }

    /// Caches the owner of a file that the caller is about to download.
    pub fn expect_download(&self, owner: &Key, file: &Artifact) {
        if self.requester.is_authenticated() {
            self.authorizer.owner_cache().insert(file, owner);
        }
    }

    async fn authorize(&self, search: &mut Search<'_>, file: &Artifact) -> Result<(), Failure> {
        search.find_owners().await?;
        let mut foreign = search.pending.clone();
        self.remove_local_uploads(&mut foreign);
        let receipts = self.remove_remote_uploads(&mut foreign).await;
        if let Some((object, reason)) = foreign.iter().find_map(|chunk| search.denials.get(chunk)) {
            return Err(self.deny(object.clone(), file, reason));
        }
        let may_read_all = |kind: &ObjectKind| self.may(Action::Read, &Object::all(*kind));
        if foreign.is_empty()
            || receipts == uploads::Receipts::Unsupported
            || OWNER_KINDS.iter().all(may_read_all)
        {
            return Ok(());
        }
        Err(self.deny(Object::all(ObjectKind::Artifact), file, NO_OWNER))
    }

    fn may(&self, action: Action, object: &Object) -> bool {
        let control = self.context.control.current();
        control
            .access
            .rules
            .decide(&self.requester.principal, action, object)
            .is_allowed()
    }

    fn may_back_up(&self) -> bool {
        let needed = covey_proto::access::call(BACKUP).and_then(|call| call.permissions(&[]).ok());
        needed.is_some_and(|needed| needed.iter().all(|(action, object)| self.may(*action, object)))
    }

    fn audit_read(&self, object: Object) {
        self.authorizer
            .audit_read(&self.requester, object, self.request_id());
    }

    /// Audits a denial and returns its error.
    fn deny(&self, object: Object, file: &Artifact, reason: &str) -> Failure {
        self.authorizer
            .audit_denied_read(&self.requester, object, self.request_id());
        let user = &self.requester.principal.name;
        let file = file.name.escape_debug();
        let reason = format!("`{user}` may not read file `{file}`: {reason}");
        Failure::Denied { reason }
    }

    fn request_id(&self) -> RequestId {
        self.caller.request_part(0)
    }
}
