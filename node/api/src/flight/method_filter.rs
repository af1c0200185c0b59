//! Rejects the Flight methods that Covey does not serve, without decoding their requests.
//!
//! They have no descriptor and no entry in the authorization table, so `arrow-flight` would otherwise decode them without
//! authentication or memory accounting.

use std::future::{Ready, ready};
use std::task::{Context, Poll};

use futures::future::Either;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

/// Returns `UNIMPLEMENTED` for methods that are not in the authorization table.
#[derive(Clone)]
pub struct MethodFilter<S>(pub(super) S);

impl<S: NamedService> NamedService for MethodFilter<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<Request<Body>, Response = Response<Body>>> Service<Request<Body>> for MethodFilter<S> {
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if covey_proto::access::call(request.uri().path().trim_start_matches('/')).is_none() {
            return Either::Right(ready(Ok(Status::unimplemented("").into_http())));
        }
        Either::Left(self.0.call(request))
    }
}
