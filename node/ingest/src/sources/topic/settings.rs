//! A topic source's settings, resolved against the node's configuration.
//!
//! Invariant: credentials go only to the addresses that the operator bound them to.

use covey_files::connection::{Connection, Credentials};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::Address;
use covey_sources::kafka::{self, Connector};
use covey_state::rows::source::{MessageFormat, Source};

/// The Kafka connector, if this build has one.
pub(super) fn connector() -> Result<&'static dyn Connector, Failure> {
    kafka::connector().map_err(|missing| Failure::invalid("from", missing.to_string()))
}

/// The credentials for the source's brokers: those of its connection, or else the node's.
pub(super) fn broker_credentials(context: &Context, source: &Source) -> Result<Credentials, Failure> {
    let Some((name, connection)) = connection(context, source)? else {
        return Credentials::from_kafka_environment().map_err(|reason| Failure::invalid("from", reason));
    };
    let from = &source.from;
    let address: Address = from
        .parse()
        .map_err(|reason: String| Failure::invalid("from", reason))?;
    connection.credentials(&address).cloned().ok_or_else(|| {
        let reason = format!(
            "`{name}` has no entry for `{from}`; add one with all of these brokers to the --connections file"
        );
        Failure::invalid("connection", reason)
    })
}

/// The URL and credentials of the source's schema registry, if it has one. Without an entry in the connection, it is anonymous.
pub(super) fn registry(context: &Context, source: &Source) -> Result<Option<(String, Credentials)>, Failure> {
    let invalid = |reason: String| Failure::invalid("schema_registry", reason);
    let Some(text) = &source.options.schema_registry else {
        return match source.options.format {
            None | Some(MessageFormat::Json) => Ok(None),
            Some(MessageFormat::Avro | MessageFormat::Protobuf) => Err(invalid(
                "it is missing, but Avro and Protobuf messages need it".to_owned(),
            )),
        };
    };
    let url = text
        .parse::<Address>()
        .ok()
        .filter(|address| matches!(address, Address::Http(_)));
    // The value is not quoted, because it may contain a password.
    let url = url.ok_or_else(|| {
        invalid("it must be an http:// or https:// URL without credentials or a query".to_owned())
    })?;
    if !context
        .config
        .allowed_sources
        .iter()
        .any(|allowed| url.is_within(allowed))
    {
        let node = context.groups.node();
        let reason =
            format!("node {node} may not read `{url}`; start every node with --allow-source for this URL");
        return Err(Failure::Denied { reason });
    }
    let credentials = connection(context, source)?.and_then(|(_, connection)| connection.credentials(&url));
    Ok(Some((url.to_string(), credentials.cloned().unwrap_or_default())))
}

/// The consumer group to which the source's offsets are published.
pub(super) fn consumer_group(source: &Source) -> String {
    let named = source.options.consumer_group.clone();
    named.unwrap_or_else(|| format!("covey-{}", source.name))
}

fn connection<'a>(
    context: &'a Context,
    source: &'a Source,
) -> Result<Option<(&'a str, &'a Connection)>, Failure> {
    let name = source.options.connection.as_deref();
    name.map(|name| Ok((name, context.config.connections.get(name)?)))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_is_rejected_in_a_build_without_kafka() {
        let Err(Failure::Invalid { field, reason }) = connector() else {
            panic!("expected an invalid field");
        };
        assert_eq!(field, "from");
        assert!(reason.contains("Cargo feature `kafka`"), "{reason}");
    }
}
