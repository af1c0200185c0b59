//! A client for Covey's public API. One [`Client`] reaches every service and handles failover between nodes, deadlines, request
//! ids and retries.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use covey_client::{Client, TableBuilder, v1};
//!
//! let client = Client::builder("http://10.0.0.1:7400")
//!     .endpoint("http://10.0.0.2:7400")
//!     .user("checkout")
//!     .connect()
//!     .await?;
//! let cards = TableBuilder::default().texts("card", ["4929", "5108"]).build();
//! let request = v1::PredictRequest {
//!     deployment: "fraud".to_owned(),
//!     rows: Some(cards),
//!     ..v1::PredictRequest::default()
//! };
//! let response = client.serving().predict(request).await?.into_inner();
//! println!("{:?}", response.predictions);
//! # Ok(())
//! # }
//! ```
//!
//! **Deadlines.** A request times out after 30 s unless [`Builder::timeout`] or `tonic::Request::set_timeout` says otherwise; a
//! streaming call times out after 6 h.
//!
//! **Retries.** If a node cannot be reached, has no leader or is busy, the client retries until the deadline, on that node or on
//! another one. All attempts carry the same request id, so a write that was applied but whose response was lost is not applied
//! twice. Every other error is returned to the caller. Calls that stream their request are sent only once.
//!
//! **Online reads** cost a node less CPU time on a [`FeatureStream`] than as unary calls.
//!
//! **Errors** are [`tonic::Status`]; [`code_of`] gives the stable error name that Covey's nodes add to the gRPC code.

mod builder;
mod client;
mod feature_stream;
mod socket;
mod status;
mod table;
mod timeout;
mod token_source;
mod transport;

pub use builder::{Builder, ConnectError};
pub use client::Client;
pub use covey_proto::v1;
pub use covey_tls::{Files, Identity};
pub use feature_stream::FeatureStream;
pub use status::{code_of, hangs_up};
pub use table::{TableBuilder, number};
pub use timeout::with_long_timeout;
pub use transport::{InProcess, Transport};
