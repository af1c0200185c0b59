//! The gRPC health service: it reports the state of the whole node under the empty name, and that of each service under its name.
//!
//! Invariant: a stopping node reports `NOT_SERVING` before it rejects any request.

use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health as HealthService, HealthServer};
use tonic_health::server::HealthReporter;

/// Sets the health of a node. Clones share it.
#[derive(Clone)]
pub struct Health {
    reporter: HealthReporter,
}

impl Health {
    /// Creates the handle and the gRPC service in the `SERVING` state.
    pub async fn serving() -> (Self, HealthServer<impl HealthService>) {
        let (reporter, service) = tonic_health::server::health_reporter();
        let health = Self { reporter };
        health.set(ServingStatus::Serving).await;
        (health, service)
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
