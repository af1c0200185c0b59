//! The gRPC health service: it reports the state of the whole node under the empty name, and that of each service under its name.
//!
//! Invariant: a stopping node reports `NOT_SERVING` before it rejects any request.

use futures::future::BoxFuture;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// Sets the health of a node. Clones share it.
#[derive(Clone)]
pub struct Health {
    reporter: HealthReporter,
}

impl Health {
    /// Creates the handle and the routes of the gRPC service, in the `SERVING` state.
    pub fn serving() -> BoxFuture<'static, (Self, Routes)> {
        Box::pin(async move {
            let (reporter, service) = tonic_health::server::health_reporter();
            let health = Self { reporter };
            health.set(ServingStatus::Serving).await;
            (health, Routes::new(service))
        })
    }

    /// Switches to `NOT_SERVING` and notifies watchers.
    pub async fn stop(&self) {
        self.set(ServingStatus::NotServing).await;
    }

    async fn set(&self, status: ServingStatus) {
        for name in covey_proto::SERVICES.iter().copied().chain([""]) {
            self.reporter.set_service_status(name, status).await;
        }
    }
}
