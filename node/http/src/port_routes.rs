//! Dispatches the requests of a port.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{Method, Request};
use axum::response::Response;
use covey_proto::online::UNARY_PATH;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use tonic::service::Routes;
use tower_service::Service as _;

use crate::admission::{self, AdmissionControl, Handler};
use crate::online::ReadFeatures;

/// The routes of a port.
#[derive(Clone)]
pub struct PortRoutes {
    pub(crate) router: Router,
    /// Serves unary online reads. They pass admission control, but not the router and its layers of boxed services.
    pub(crate) reads: Option<(Arc<AdmissionControl>, ReadFeatures)>,
}

impl From<Routes> for PortRoutes {
    fn from(routes: Routes) -> Self {
        Self {
            router: routes.prepare().into_axum_router(),
            reads: None,
        }
    }
}

impl PortRoutes {
    pub(crate) fn dispatch(
        &self,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        match &self.reads {
            Some((control, read))
                if request.uri().path() == UNARY_PATH && *request.method() == Method::POST =>
            {
                let request = request.map(Body::new);
                Box::pin(admission::admit_to(Arc::clone(control), request, Handler::Read(*read)).map(Ok))
            }
            _ => Box::pin(self.router.clone().call(request)),
        }
    }
}
