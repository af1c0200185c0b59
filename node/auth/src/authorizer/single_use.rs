//! Consumes single-use tokens, including the join tokens of new nodes.

use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::access::AccessCommand;
use covey_state::{Command, Digest, GroupId, RequestId};

use super::{Authorizer, Requester};

impl Authorizer {
    /// Consumes a new node's join token and returns its certificate bundle.
    pub async fn claim(&self, requester: &Requester, caller: &Caller) -> Result<Vec<u8>, Failure> {
        let control = self.control_state();
        let token = requester
            .secret
            .as_ref()
            .map(|secret| self.token(&control, secret))
            .transpose()?;
        let Some((token, parcel)) = token.and_then(|token| Some((token, token.spec.parcel.clone()?))) else {
            let reason =
                "these credentials have no certificate to claim; create a join token with `covey node add`";
            return Err(Failure::invalid("authorization", reason));
        };
        // Deduplication would otherwise accept a retry of the first use for a day.
        if token.spec.expires_at <= self.0.context.clock.now() {
            let reason = format!("token `{}` is expired", token.spec.name);
            return Err(Failure::Unauthenticated { reason });
        }
        self.consume_token(requester, caller).await?;
        Ok(parcel)
    }

    /// Consumes a single-use token. A retry of the request counts as the same use.
    pub async fn consume_token(&self, requester: &Requester, caller: &Caller) -> Result<(), Failure> {
        if !requester.is_single_use {
            return Ok(());
        }
        let Some(secret) = requester.secret else {
            return Ok(());
        };
        let name = requester.principal.name.clone();
        let command = Command::Access(AccessCommand::SpendToken(name));
        let id = token_use_id(secret, caller.request_id);
        // Audit the request itself, not its authentication.
        let unaudited = Caller::new(caller.request_id, caller.by.clone(), caller.deadline);
        let groups = &self.0.context.groups;
        // Boxed, because the future of every request would otherwise be as large as that of a proposal.
        match Box::pin(groups.propose(&unaudited, GroupId::CONTROL, id, command)).await {
            Ok(_) => Ok(()),
            Err(Failure::Rejected(rejection)) => Err(Failure::Unauthenticated {
                reason: rejection.to_string(),
            }),
            Err(failure) => Err(failure),
        }
    }
}

/// The request id for consuming a token. Requests are deduplicated by client-chosen id alone, so this id also depends on the
/// token. Otherwise the cached response for one token would apply to another.
fn token_use_id(secret: Digest, request: u128) -> RequestId {
    let both = Digest::of(&[secret.as_bytes(), &request.to_be_bytes()[..]].concat());
    let (first, _) = both
        .as_bytes()
        .split_first_chunk()
        .expect("a digest has 32 bytes");
    RequestId::Unique(u128::from_be_bytes(*first), 0)
}
