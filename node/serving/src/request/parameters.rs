//! Inference parameters. A model receives those that it declares, and the reply lists the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_ml::Frame;
use covey_proto::v1;
use covey_registry::external::with_parameters;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;

use crate::replicas::loaded::LoadedVersion;
use crate::request::preparation::PREDICTING;
use crate::request::query::PredictQuery;

/// The maximum size of the names and values that a model receives.
const BYTES_MAX: usize = 16 << 10;

/// The rows of a call: the inputs, followed by the parameters if the model declares any.
pub(crate) fn attach(
    context: &Context,
    caller: &Caller,
    loaded: &LoadedVersion,
    given: &BTreeMap<String, String>,
    inputs: Arc<Frame>,
) -> Result<Arc<Frame>, Failure> {
    let declared = loaded.version.spec.parameters();
    if declared.is_empty() {
        return Ok(inputs);
    }
    let applied: BTreeMap<&String, &String> =
        declared.iter().filter_map(|it| given.get_key_value(it)).collect();
    let bytes: usize = applied.iter().map(|(name, text)| name.len() + text.len()).sum();
    if bytes > BYTES_MAX {
        let reason = format!("they have {bytes} bytes; the limit is {BYTES_MAX}");
        return Err(Failure::invalid("parameters", reason));
    }
    // Escaping doubles the text at most, and it is copied into the call and into its message.
    caller.reserve(
        &context.memory.requests,
        PREDICTING,
        (6 * bytes * inputs.rows()) as u64,
    )?;
    with_parameters(&inputs, &applied).map(Arc::new)
}

/// Lists the request's parameters that no model has received.
pub(crate) fn report_ignored(query: &PredictQuery, reply: &mut v1::PredictReply) {
    let declared = std::mem::take(&mut reply.declared_parameters);
    let given = query.parameters().keys();
    reply.ignored_parameters = given.filter(|name| !declared.contains(name)).cloned().collect();
}
