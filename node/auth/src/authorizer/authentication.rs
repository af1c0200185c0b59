//! Identifies the sender of a request by API token, JWT or client certificate.

use axum::http::HeaderMap;
use covey_runtime::error::Failure;
use covey_state::access::{Method, NODE, Principal};
use covey_tls::{Holder, Subject};

use super::{Authorizer, ConnectionInfo, Requester, principal};
use crate::credentials::{Credentials, parse_credentials};

impl Authorizer {
    /// Identifies the sender of a request. `claimed` is its self-reported name, used only while authentication is off.
    pub fn identify(
        &self,
        headers: &HeaderMap,
        claimed: &str,
        connection: ConnectionInfo,
    ) -> Result<Requester, Failure> {
        if self.is_auth_enabled() {
            return self.authenticate(headers, connection);
        }
        let requester = Requester::from_principal(principal(claimed, Method::Claimed, None));
        let source = connection.source;
        Ok(Requester { source, ..requester })
    }

    /// Authenticates a request by its headers and connection, even if authentication is off.
    pub fn authenticate(
        &self,
        headers: &HeaderMap,
        connection: ConnectionInfo,
    ) -> Result<Requester, Failure> {
        let ConnectionInfo { source, certificate } = connection;
        let secret = match parse_credentials(headers)? {
            Some(Credentials::Secret(secret)) => secret,
            Some(Credentials::Jwt(token)) => {
                let requester = self.authenticate_jwt(&token)?;
                return Ok(Requester { source, ..requester });
            }
            None => {
                let requester = self.authenticate_certificate(certificate.as_deref())?;
                return Ok(Requester { source, ..requester });
            }
        };
        let control = self.0.context.control.current();
        let secret = secret.digest();
        let token = self.token(&control, &secret)?;
        Ok(Requester {
            principal: Principal {
                project: token.spec.project.clone(),
                ..principal(&token.spec.name, token.method(), Some(&token.spec.role))
            },
            source,
            secret: Some(secret),
            is_single_use: token.spec.once,
            has_group_overage: false,
        })
    }

    /// Authenticates by client certificate, which may have expired since the connection was opened.
    fn authenticate_certificate(&self, certificate: Option<&Subject>) -> Result<Requester, Failure> {
        let subject = certificate.ok_or_else(|| Failure::Unauthenticated {
            reason: "the request has no credentials: add `authorization: Bearer TOKEN`, or connect with a certificate"
                .to_owned(),
        })?;
        if subject.expires_at <= self.0.context.clock.now().micros() / 1_000_000 {
            let reason = format!("the certificate of {subject} has expired");
            return Err(Failure::Unauthenticated { reason });
        }
        Ok(Requester::from_principal(match &subject.holder {
            Holder::Node(name) => principal(name, Method::Node, Some(&NODE.to_owned())),
            Holder::User { name, groups } => Principal {
                groups: groups.iter().cloned().collect(),
                ..principal(name, Method::Certificate, None)
            },
        }))
    }

    /// Authenticates by a JWT from the identity provider.
    fn authenticate_jwt(&self, token: &str) -> Result<Requester, Failure> {
        let reject = |reason: String| Failure::Unauthenticated {
            reason: format!("invalid JSON Web Token: {reason}"),
        };
        let claims = self.0.context.config.issuers.verify(token).map_err(reject)?;
        let user = Principal {
            groups: claims.groups.clone(),
            ..principal(&claims.user, Method::Jwt, None)
        };
        Ok(Requester {
            has_group_overage: claims.has_group_overage,
            ..Requester::from_principal(user)
        })
    }

    /// Waits for the identity provider's keys if a request has a JWT with an unknown one. Call it before authenticating.
    pub async fn await_keys(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let issuers = &self.0.context.config.issuers;
        if issuers.all().is_empty() {
            return Ok(());
        }
        let Ok(Some(Credentials::Jwt(token))) = parse_credentials(headers) else {
            return Ok(());
        };
        match issuers.await_keys(&token).await {
            Err(failure) if self.is_auth_enabled() => Err(failure),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
