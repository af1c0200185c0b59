//! The services `covey.v1.Access` and `covey.v1.Audit`: they only convert requests and replies.

use std::sync::Arc;

use axum::http::HeaderMap;
use covey_auth::{AuditAccess, AuditFilter, Authorizer};
use covey_http::admission::{Guard, connection_info};
use covey_proto::v1;
use covey_proto::v1::access_server::Access;
use covey_proto::v1::audit_server::Audit;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Principal, Role, RoleBinding, TokenSpec};
use futures::stream::BoxStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use tracing::Instrument as _;

/// The maximum number of audit pages buffered for the caller.
const PAGES_MAX: usize = 4;

/// The implementation of both services.
#[derive(Clone)]
pub struct AccessApi {
    context: Context,
    authorizer: Authorizer,
}

impl AccessApi {
    /// The services of a running node.
    pub fn new(context: Context, authorizer: Authorizer) -> Self {
        Self { context, authorizer }
    }
}

/// The sender of a request, as identified by the admission middleware.
fn sender<T>(request: &Request<T>) -> Result<Principal, Failure> {
    let guard = request.extensions().get::<Arc<Guard>>();
    let guard = guard.ok_or_else(|| Failure::unavailable("the sender of this request"))?;
    Ok(guard.requester().principal.clone())
}

impl Access for AccessApi {
    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Result<Response<v1::Identity>, Status> {
        // Credentials are checked here even while authentication is off, so that they can be tested before it is turned on.
        let headers: &HeaderMap = request.metadata().as_ref();
        let authenticated = self
            .authorizer
            .authenticate(headers, connection_info(request.extensions()));
        let sender = authenticated.map_or_else(|_| sender(&request), |requester| Ok(requester.principal))?;
        Ok(Response::new(covey_auth::identity(&self.context, sender)))
    }

    async fn list_issuers(
        &self,
        _: Request<v1::ListIssuersRequest>,
    ) -> Result<Response<v1::ListIssuersReply>, Status> {
        Ok(Response::new(covey_auth::list_issuers(
            &self.context.config.issuers,
        )))
    }

    async fn start_login(
        &self,
        request: Request<v1::StartLoginRequest>,
    ) -> Result<Response<v1::StartLoginReply>, Status> {
        let reply = covey_auth::start_login(&self.context.config.issuers, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn finish_login(
        &self,
        request: Request<v1::FinishLoginRequest>,
    ) -> Result<Response<v1::LoginTokens>, Status> {
        let reply = covey_auth::finish_login(&self.context.config.issuers, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn refresh_login(
        &self,
        request: Request<v1::RefreshLoginRequest>,
    ) -> Result<Response<v1::LoginTokens>, Status> {
        let reply = covey_auth::refresh_login(&self.context.config.issuers, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn end_login(
        &self,
        request: Request<v1::EndLoginRequest>,
    ) -> Result<Response<v1::EndLoginReply>, Status> {
        let reply = covey_auth::end_login(&self.context.config.issuers, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn can_i(&self, request: Request<v1::CanIRequest>) -> Result<Response<v1::CanIReply>, Status> {
        let sender = sender(&request)?;
        let caller = Caller::of(&request);
        let sender = (&sender, caller.scope());
        let reply = covey_auth::can_i(&self.authorizer, &self.context, sender, request.into_inner())?;
        Ok(Response::new(reply))
    }

    async fn apply_role(&self, request: Request<v1::ApplyRoleRequest>) -> Result<Response<v1::Role>, Status> {
        let caller = Caller::of(&request);
        let role = Role::try_from(request.into_inner()).map_err(Failure::from)?;
        let role = covey_auth::apply_role(&self.context, &caller, role).await?;
        Ok(Response::new(role.into()))
    }

    async fn remove_role(
        &self,
        request: Request<v1::RemoveRoleRequest>,
    ) -> Result<Response<v1::RemoveRoleReply>, Status> {
        let caller = Caller::of(&request);
        covey_auth::remove_role(&self.context, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RemoveRoleReply {}))
    }

    async fn list_roles(
        &self,
        request: Request<v1::ListRolesRequest>,
    ) -> Result<Response<v1::ListRolesReply>, Status> {
        let roles = covey_auth::roles(&self.context, &Caller::of(&request)).await?;
        let roles = roles.into_iter().map(v1::Role::from).collect();
        Ok(Response::new(v1::ListRolesReply { roles }))
    }

    async fn apply_role_binding(
        &self,
        request: Request<v1::ApplyRoleBindingRequest>,
    ) -> Result<Response<v1::RoleBinding>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        visibility.require_some_bindings(Action::Alter)?;
        let binding = RoleBinding::try_from(request.into_inner()).map_err(Failure::from)?;
        let binding = covey_auth::apply_binding(&self.context, &caller, &visibility, binding).await?;
        Ok(Response::new(binding.into()))
    }

    async fn remove_role_binding(
        &self,
        request: Request<v1::RemoveRoleBindingRequest>,
    ) -> Result<Response<v1::RemoveRoleBindingReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        visibility.require_some_bindings(Action::Alter)?;
        covey_auth::remove_binding(&self.context, &caller, &visibility, request.into_inner().name).await?;
        Ok(Response::new(v1::RemoveRoleBindingReply {}))
    }

    async fn list_role_bindings(
        &self,
        request: Request<v1::ListRoleBindingsRequest>,
    ) -> Result<Response<v1::ListRoleBindingsReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        visibility.require_some_bindings(Action::Describe)?;
        let mut bindings = covey_auth::bindings(&self.context, &caller).await?;
        bindings.retain(|it| visibility.manages_binding(Action::Describe, it));
        let bindings = bindings.into_iter().map(v1::RoleBinding::from).collect();
        Ok(Response::new(v1::ListRoleBindingsReply { bindings }))
    }

    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::Token>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let spec = TokenSpec::try_from(request.into_inner()).map_err(Failure::from)?;
        let spec = visibility.admit_token(spec)?;
        Ok(Response::new(
            covey_auth::create_token(&self.context, &caller, spec).await?,
        ))
    }

    async fn claim_certificate(
        &self,
        request: Request<v1::ClaimCertificateRequest>,
    ) -> Result<Response<v1::ClaimCertificateReply>, Status> {
        // The token is required even while authentication is off.
        let headers: &HeaderMap = request.metadata().as_ref();
        let requester = self
            .authorizer
            .authenticate(headers, connection_info(request.extensions()))?;
        let parcel = self.authorizer.claim(&requester, &Caller::of(&request)).await?;
        Ok(Response::new(v1::ClaimCertificateReply {
            parcel: parcel.into(),
        }))
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Result<Response<v1::Token>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let tokens = covey_auth::tokens(&self.context, &caller).await?;
        let name = visibility.revocable_token(&tokens, &request.get_ref().name)?;
        Ok(Response::new(
            covey_auth::revoke_token(&self.context, &caller, name).await?,
        ))
    }

    async fn list_tokens(
        &self,
        request: Request<v1::ListTokensRequest>,
    ) -> Result<Response<v1::ListTokensReply>, Status> {
        let tokens = covey_auth::tokens(&self.context, &Caller::of(&request)).await?;
        let tokens = Guard::visibility(request.extensions())?.listed_tokens(tokens)?;
        Ok(Response::new(v1::ListTokensReply { tokens }))
    }

    async fn list_owners(
        &self,
        request: Request<v1::ListOwnersRequest>,
    ) -> Result<Response<v1::ListOwnersReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let objects =
            covey_ops::owners::list(&self.context, &caller, &visibility, request.into_inner()).await?;
        Ok(Response::new(v1::ListOwnersReply { objects }))
    }

    async fn transfer_owner(
        &self,
        request: Request<v1::TransferOwnerRequest>,
    ) -> Result<Response<v1::TransferOwnerReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let objects =
            covey_ops::owners::transfer(&self.context, &caller, &visibility, request.into_inner()).await?;
        Ok(Response::new(v1::TransferOwnerReply { objects }))
    }

    async fn get_access_settings(
        &self,
        request: Request<v1::GetAccessSettingsRequest>,
    ) -> Result<Response<v1::AccessSettings>, Status> {
        let settings = covey_auth::settings(&self.context, &Caller::of(&request)).await?;
        Ok(Response::new(settings.into()))
    }

    async fn set_access_settings(
        &self,
        request: Request<v1::AccessSettings>,
    ) -> Result<Response<v1::AccessSettings>, Status> {
        let caller = Caller::of(&request);
        let requested = request.into_inner().into();
        let settings = covey_auth::configure(&self.context, &caller, requested).await?;
        Ok(Response::new(settings.into()))
    }
}

impl Audit for AccessApi {
    type ListAuditStream = BoxStream<'static, Result<v1::ListAuditReply, Status>>;

    async fn list_audit(
        &self,
        request: Request<v1::ListAuditRequest>,
    ) -> Result<Response<Self::ListAuditStream>, Status> {
        let caller = Caller::of(&request);
        let context = self.context.clone();
        let access = AuditAccess::new(Guard::visibility(request.extensions())?)?;
        let filter = AuditFilter::new(request.into_inner(), &access.scope())?;
        let (replies, receiver) = tokio::sync::mpsc::channel(PAGES_MAX);
        let listing = async move {
            if let Err(failure) =
                covey_auth::list_audit(&context, &caller, (&filter, &access), &replies).await
            {
                // An error means that the caller has closed the stream and needs no response.
                let _ = replies.send(Err(failure.into())).await;
            }
        };
        tokio::spawn(listing.in_current_span());
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn verify_audit(
        &self,
        request: Request<v1::VerifyAuditRequest>,
    ) -> Result<Response<v1::VerifyAuditReply>, Status> {
        let reply = covey_auth::verify_audit(&self.context, &Caller::of(&request)).await?;
        Ok(Response::new(reply))
    }

    async fn list_newest_audit(
        &self,
        request: Request<v1::ListNewestAuditRequest>,
    ) -> Result<Response<v1::ListAuditReply>, Status> {
        let caller = Caller::of(&request);
        let access = AuditAccess::new(Guard::visibility(request.extensions())?)?;
        let records =
            covey_auth::newest_audit(&self.context, &caller, &access, request.into_inner().limit).await?;
        Ok(Response::new(v1::ListAuditReply { records }))
    }
}
