//! Finds out who sends a request, and judges whether it may be made.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::HeaderMap;
use covey_runtime::caller::{Caller, Sender};
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::{AccessCommand, Action, ApiToken, Limits, Method, NODE, Object, Principal};
use covey_state::{Command, Digest, GroupId, RequestId};
use covey_tls::{Holder, Subject};

use super::credentials::{Credentials, shown};
use super::files::OwnerCache;
use super::{Observed, Share, Shares};

/// The judge of a node. Clones are the same one.
#[derive(Clone)]
pub struct Door(Arc<Parts>);

struct Parts {
    context: Context,
    observed: Observed,
    shares: Shares,
    owner_cache: OwnerCache,
    /// Whether the cluster asked for authentication when this node was last told.
    was_guarded: bool,
}

/// What is known of a request before its headers are read.
#[derive(Debug, Clone, Default)]
pub struct Arrival {
    /// The address that it came from, without a port; empty if it is not known.
    pub source: String,
    /// Whom the certificate of its connection is for.
    pub certificate: Option<Arc<Subject>>,
}

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Visitor {
    /// Who it is, and how that was proved.
    pub principal: Principal,
    /// The address that the request came from; empty if it is not known.
    pub source: String,
    /// The token that was shown.
    secret: Option<Digest>,
    /// Whether the request uses up the token.
    is_once: bool,
}

impl Visitor {
    /// A sender of whom nothing has to be shown any more.
    pub(super) fn known(principal: Principal) -> Self {
        Self {
            principal,
            source: String::new(),
            secret: None,
            is_once: false,
        }
    }

    /// Whether the name was proved. Otherwise authentication is off, and everybody may do everything.
    pub fn is_proved(&self) -> bool {
        self.principal.method != Method::Claimed
    }
}

impl Door {
    /// The judge of the node that `context` belongs to. `was_guarded` counts until the node has a copy of the rules.
    pub fn new(context: Context, observed: Observed, was_guarded: bool) -> Self {
        Self(Arc::new(Parts {
            context,
            observed,
            shares: Shares::default(),
            owner_cache: OwnerCache::default(),
            was_guarded,
        }))
    }

    /// Whether requests have to prove who sends them.
    pub fn is_guarded(&self) -> bool {
        let copy = self.0.context.control.current();
        let is_on = match copy.cluster {
            Some(_) => copy.access.settings.authentication,
            None => self.0.was_guarded,
        };
        is_on && !self.0.context.config.without_authentication
    }

    /// The sender of a request with these headers. `claimed` is the name that it gives itself, which counts only while
    /// authentication is off.
    pub fn identify(&self, headers: &HeaderMap, claimed: &str, arrival: Arrival) -> Result<Visitor, Failure> {
        if self.is_guarded() {
            return self.prove(headers, arrival);
        }
        let known = Visitor::known(principal(claimed, Method::Claimed, None));
        let source = arrival.source;
        Ok(Visitor { source, ..known })
    }

    /// The sender that headers and connection prove, whether or not the cluster asks for it.
    pub fn prove(&self, headers: &HeaderMap, arrival: Arrival) -> Result<Visitor, Failure> {
        let Arrival { source, certificate } = arrival;
        let secret = match shown(headers)? {
            Some(Credentials::Secret(secret)) => secret,
            Some(Credentials::Statement(token)) => {
                let known = self.stated(&token)?;
                return Ok(Visitor { source, ..known });
            }
            None => {
                let known = self.certified(certificate.as_deref())?;
                return Ok(Visitor { source, ..known });
            }
        };
        let (copy, secret) = (self.0.context.control.current(), secret.digest());
        let token = self.token(&copy, &secret)?;
        Ok(Visitor {
            principal: principal(&token.spec.name, token.method(), Some(&token.spec.role)),
            source,
            secret: Some(secret),
            is_once: token.spec.once,
        })
    }

    /// The sender that a certificate names. The connection may have outlived it.
    fn certified(&self, certificate: Option<&Subject>) -> Result<Visitor, Failure> {
        let subject = certificate.ok_or_else(|| Failure::Unauthenticated {
            reason: "the request does not say who sends it: add `authorization: Bearer TOKEN`, or connect with a certificate"
                .to_owned(),
        })?;
        if subject.ends_at <= self.0.context.clock.now().micros() / 1_000_000 {
            let reason = format!("the certificate of {subject} has ended");
            return Err(Failure::Unauthenticated { reason });
        }
        Ok(Visitor::known(match &subject.holder {
            Holder::Node(name) => principal(name, Method::Node, Some(&NODE.to_owned())),
            Holder::User { name, groups } => Principal {
                groups: groups.iter().cloned().collect(),
                ..principal(name, Method::Certificate, None)
            },
        }))
    }

    /// The user whom a token of the identity provider names.
    fn stated(&self, token: &str) -> Result<Visitor, Failure> {
        let refused = |reason: String| Failure::Unauthenticated {
            reason: format!("the JSON Web Token is not believed: {reason}"),
        };
        let issuer = self.0.context.config.issuer.as_ref();
        let issuer = issuer.ok_or_else(|| refused("this node knows no identity provider".to_owned()))?;
        let statement = issuer.read(token).map_err(refused)?;
        Ok(Visitor::known(Principal {
            groups: statement.groups,
            ..principal(&statement.user, Method::Jwt, None)
        }))
    }

    /// The token with this digest, while it is worth something. One for a single use may be shown again by the request that has
    /// used it up, so the log decides about that.
    fn token<'a>(&self, copy: &'a ControlState, secret: &Digest) -> Result<&'a ApiToken, Failure> {
        let token = copy.access.tokens.get(secret);
        let token = token.ok_or_else(|| {
            let reason = "no token of this cluster was shown".to_owned();
            match self.0.context.control.is_caught_up() {
                true => Failure::Unauthenticated { reason },
                // It may have been made while this node was down.
                false => Failure::unavailable("the list of tokens"),
            }
        })?;
        let ended = token.ended(self.0.context.clock.now());
        match ended.filter(|_| !token.spec.once) {
            None => Ok(token),
            Some((_, end)) => Err(Failure::Unauthenticated {
                reason: format!("token `{}` is {}", token.spec.name, end.name()),
            }),
        }
    }

    /// Checks that a sender has all these rights. The token is looked up again, because it may have been revoked since a stream
    /// began.
    pub fn judge(&self, visitor: &Visitor, id: u128, rights: &[(Action, Object)]) -> Result<(), Failure> {
        if !visitor.is_proved() {
            return Ok(());
        }
        let copy = self.0.context.control.current();
        let token = visitor
            .secret
            .as_ref()
            .map(|secret| self.token(&copy, secret))
            .transpose()?;
        for (action, object) in rights {
            let verdict = copy.access.rules.decide(&visitor.principal, *action, object);
            if !verdict.is_allowed() {
                let name = &visitor.principal.name;
                self.0
                    .observed
                    .denied(visitor, (*action, object.clone()), RequestId::Unique(id, 0));
                let reason = format!("`{name}` may not {action} {object}: {verdict}");
                return Err(Failure::Denied { reason });
            }
        }
        if let Some(token) = token {
            self.0.observed.used(&token.spec.name, self.0.context.clock.now());
        }
        Ok(())
    }

    /// Counts a request for its sender, if that has not had enough. `free` is the number of places that are left for everybody.
    pub fn share(&self, visitor: &Visitor, free: usize) -> Result<Share, Failure> {
        self.0.shares.take(visitor, self.limits(visitor), free)
    }

    /// What the services get to know about a sender beside its name.
    pub fn sender(&self, visitor: &Visitor) -> Sender {
        Sender {
            method: visitor.principal.method,
            source: visitor.source.clone(),
            stored_rows_max: self.limits(visitor).stored_rows,
        }
    }

    fn limits(&self, visitor: &Visitor) -> Limits {
        match visitor.is_proved() {
            true => self.rules().access.rules.limits(&visitor.principal),
            false => Limits::default(),
        }
    }

    /// The rules as this node knows them now, with the rest of the catalog.
    pub(super) fn rules(&self) -> Arc<ControlState> {
        self.0.context.control.current()
    }

    pub(super) fn context(&self) -> &Context {
        &self.0.context
    }

    pub(super) fn owner_cache(&self) -> &OwnerCache {
        &self.0.owner_cache
    }

    /// Audits a read of a PII column, or of a file of this object.
    pub(super) fn was_shown(&self, visitor: &Visitor, object: Object, request: RequestId) {
        self.0.observed.shown(visitor, object, request);
    }

    /// Audits a denied read of a file of this object.
    pub(super) fn was_denied(&self, visitor: &Visitor, object: Object, request: RequestId) {
        self.0.observed.denied(visitor, (Action::Read, object), request);
    }

    /// Gives out the parcel of the token that a new node shows, and uses up the token.
    pub async fn claim(&self, visitor: &Visitor, caller: &Caller) -> Result<Vec<u8>, Failure> {
        let copy = self.rules();
        let token = visitor
            .secret
            .as_ref()
            .map(|secret| self.token(&copy, secret))
            .transpose()?;
        let Some((token, parcel)) = token.and_then(|token| Some((token, token.spec.parcel.clone()?))) else {
            let reason = "no certificate waits for this sender; `covey node add` makes a token that has one";
            return Err(Failure::invalid("authorization", reason));
        };
        // The log would answer a repeat of the first use for a day.
        if token.spec.expires_at <= self.0.context.clock.now() {
            let reason = format!("token `{}` is expired", token.spec.name);
            return Err(Failure::Unauthenticated { reason });
        }
        self.spend(visitor, caller).await?;
        Ok(parcel)
    }

    /// Uses up a token that is good for one request. A repeat of that request is the same use.
    pub async fn spend(&self, visitor: &Visitor, caller: &Caller) -> Result<(), Failure> {
        let Some(secret) = visitor.secret.filter(|_| visitor.is_once) else {
            return Ok(());
        };
        let name = visitor.principal.name.clone();
        let command = Command::Access(AccessCommand::SpendToken(name));
        let id = use_of(secret, caller.request_id);
        // The trail has what the request does, not what it takes to be let in.
        let asking = Caller::new(caller.request_id, caller.by.clone(), caller.deadline);
        let spent = self
            .0
            .context
            .groups
            .ask(&asking, GroupId::CONTROL, id, command)
            .await;
        match spent {
            Ok(_) => Ok(()),
            Err(Failure::Rejected(rejection)) => Err(Failure::Unauthenticated {
                reason: rejection.to_string(),
            }),
            Err(failure) => Err(failure),
        }
    }
}

/// The id under which a request uses up a token. The log knows repeats by their ids alone, and senders choose theirs, so it follows from
/// the token, too: otherwise the answer for one token would hold for another.
fn use_of(secret: Digest, request: u128) -> RequestId {
    let both = Digest::of(&[secret.as_bytes(), &request.to_be_bytes()[..]].concat());
    let (first, _) = both
        .as_bytes()
        .split_first_chunk()
        .expect("a digest has 32 bytes");
    RequestId::Unique(u128::from_be_bytes(*first), 0)
}

fn principal(name: &str, method: Method, role: Option<&String>) -> Principal {
    Principal {
        name: name.to_owned(),
        method,
        groups: BTreeSet::new(),
        role: role.cloned(),
    }
}
