//! What a deployment's requests may contain, for a protocol whose values have no types.

use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::DataType;
use covey_state::registry::{ModelVersion, VersionSpec};

use crate::replicas::replica_table::ReplicaTable;
use crate::request::{adapt, ensemble, pinned};

/// The inputs of the version that a deployment serves.
#[derive(Debug)]
pub struct RequestSchema {
    /// The version, with the inputs of all models of an ensemble.
    version: ModelVersion,
    /// The join keys and request features, if it has a feature service.
    pub service_inputs: Option<Vec<(String, DataType)>>,
}

impl RequestSchema {
    /// The schema of a deployment, from its local replica if there is one.
    pub async fn of(
        context: &Context,
        replica_table: &ReplicaTable,
        caller: &Caller,
        name: &str,
    ) -> Result<Self, Failure> {
        let catalog = context.control.current();
        let record = catalog.deployments.get(name);
        let record = record.ok_or_else(|| context.control.missing("deployment", name))?;
        let caller = &caller.clone().allowing_stale();
        let version = match replica_table
            .current(&catalog, name)
            .and_then(|local| local.loaded())
        {
            Some(loaded) => loaded.version.clone(),
            None => {
                let id = pinned::resolve(context, caller, &record.effective_spec().primary()).await?;
                registry::version(context, caller, &id.model, id.number).await?
            }
        };
        let version = ensemble::public_version(context, caller, record, version).await?;
        let service_inputs = match version.spec.service {
            Some(_) => Some(adapt::inputs(context, caller, &version).await?),
            None => None,
        };
        Ok(Self {
            version,
            service_inputs,
        })
    }

    /// The model's own inputs.
    pub fn model_inputs(&self) -> Vec<(String, DataType)> {
        adapt::typed_inputs(&self.version.spec)
    }

    pub const fn spec(&self) -> &VersionSpec {
        &self.version.spec
    }

    /// The specification of the version that made a prediction, which may be another one.
    pub async fn into_spec_of(
        self,
        context: &Context,
        caller: &Caller,
        reply: &v1::PredictReply,
    ) -> Result<VersionSpec, Failure> {
        if reply.model.is_empty()
            || (&reply.model, reply.version) == (&self.version.model, self.version.number)
        {
            return Ok(self.version.spec);
        }
        let caller = caller.clone().allowing_stale();
        Ok(registry::version(context, &caller, &reply.model, reply.version)
            .await?
            .spec)
    }
}
