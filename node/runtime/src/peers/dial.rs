//! Connections to nodes that the host does not know yet, or whose addresses have changed.

use covey_tls::{Connector, Identity};
use futures::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::error::chain;

/// Connects to a peer port, using this node's certificate if it has one.
pub fn dial<'a>(address: &'a str, tls: Option<&'a Identity>) -> BoxFuture<'a, Result<Channel, Status>> {
    Box::pin(async move {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint = endpoint.map_err(|error| Status::invalid_argument(chain(&error)))?;
        let channel = match tls {
            None => endpoint.connect().await,
            Some(identity) => {
                let connector = Connector::new(HttpConnector::new(), identity.clone());
                endpoint.connect_with_connector(connector).await
            }
        };
        channel.map_err(|error| Status::unavailable(chain(&error)))
    })
}
