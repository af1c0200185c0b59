//! `covey login` and `covey logout`: save and remove a context's credentials.

use std::io::{IsTerminal as _, stdin};
use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_line, print_notice, warn};
use covey_proto::v1;
use covey_state::access::Secret;
use tonic::Code;

use super::context::identity_card;
use crate::access::{Access, is_usable};
use crate::contexts::{Context, Contexts};
use crate::session::Session;

/// Options of `covey login`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey login prod --ca ca.crt --endpoint https://10.0.0.1:7400\n  \
    covey login prod --endpoint http://10.0.0.1:7400 < token.txt\n  \
    covey login prod --ca ca.crt --cert alice.crt --key alice.key --endpoint https://10.0.0.1:7400\n  \
    covey login laptop\n\n\
    A token is read from --token, COVEY_TOKEN or standard input. Without a token or certificate, a\n\
    cluster with single sign-on starts a login, which you confirm in a browser. Credentials are\n\
    validated, saved with owner-only permissions to the file named by COVEY_CONTEXTS (default:\n\
    ~/.config/covey/contexts.json), and sent only to this endpoint.")]
pub struct Login {
    /// Name of the context to create or update
    #[arg(default_value = "default")]
    name: String,
    /// Name or URL of the identity provider to log in with [default: the cluster's only one, or that of the previous login]
    #[arg(long, value_name = "NAME|URL")]
    issuer: Option<String>,
    /// CA bundle used to verify the identity provider [default: that of the previous login, or the system trust store]
    #[arg(long, env = "COVEY_ISSUER_CA", value_name = "FILE")]
    issuer_ca: Option<PathBuf>,
    /// Local port that receives the login if the identity provider has no device grant. Use 0 for any free port
    #[arg(long, default_value = "7399", value_name = "PORT")]
    redirect_port: u16,
    /// Read a token from standard input even if the cluster has single sign-on
    #[arg(long, conflicts_with = "issuer")]
    with_token: bool,
}

impl Login {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let previous = Contexts::load()?.contexts.remove(&self.name);
        let mut context = access.resolve_context(previous);
        let mut session = None;
        let previous = context.session.take();
        if self.issuer.is_some() || (access.token.is_none() && access.cert.is_none()) {
            session = self.obtain_token(access, &mut context, previous).await?;
        }
        // Identity provider tokens (JWTs) have three parts and are validated by the cluster.
        if let Some(token) = context.token.as_ref().filter(|token| !token.contains('.')) {
            token.parse::<Secret>().map_err(|reason| {
                CliError::usage(reason, "copy it exactly as `covey token create` printed it")
            })?;
        }
        let client = access.connect_to(&context).await?;
        let identity = client.access().who_am_i(v1::WhoAmIRequest {}).await?.into_inner();
        if context.token.is_some() && identity.method == "claimed" {
            // Authentication is disabled, and this token would be rejected after `covey auth enable`.
            let hint = match session {
                Some(_) => "check the node's audience, keys and user claim for this identity provider",
                None => {
                    "create one with `covey token create`, or log in without one while authentication is disabled"
                }
            };
            return Err(CliError::rejected(
                "the token is not valid for this cluster",
                hint,
            ));
        }
        if session.is_some() {
            context.token = None;
            context.session = session;
        }
        // Relative paths would break in other working directories.
        context.make_absolute()?;
        let mut locked = Contexts::lock()?;
        locked.saved.contexts.insert(self.name.clone(), context);
        locked.saved.current = Some(self.name.clone());
        locked.store()?;
        identity_card(&identity)
            .with("context", self.name)
            .print(access.output);
        Ok(())
    }

    /// Sets the context's token from standard input or by single sign-on. Returns the session in the second case.
    async fn obtain_token(
        &self,
        access: &Access,
        context: &mut Context,
        previous: Option<Session>,
    ) -> Result<Option<Session>, CliError> {
        let reads_first = self.issuer.is_none() && (self.with_token || !stdin().is_terminal());
        let saved_token = context.token.take();
        context.token = if reads_first { read_token()? } else { None };
        let has_new_token = context.token.is_some() || self.issuer.is_some();
        if has_new_token && access.cert.is_none() {
            // The token identifies the caller, but a proxy may require the saved certificate.
            let saved = context.certificate.take();
            context.certificate = saved.filter(|own| is_usable(own, context.ca.as_deref()));
        } else if self.with_token {
            // An empty token must not log in with the saved certificate.
            context.certificate = None;
        }
        let keeps_certificate = context.certificate.is_some() && !has_new_token;
        if keeps_certificate {
            context.token = saved_token;
        }
        if context.token.is_some() || self.with_token || keeps_certificate {
            return Ok(None);
        }
        let client = access.connect_to(context).await?;
        let offered = match client.access().list_issuers(v1::ListIssuersRequest {}).await {
            Ok(reply) => reply.into_inner().issuers,
            // Nodes before 0.3 have no single sign-on.
            Err(status) if status.code() == Code::Unimplemented => Vec::new(),
            Err(status) => return Err(status.into()),
        };
        if offered.is_empty() && self.issuer.is_none() {
            if !reads_first {
                context.token = read_token()?;
            }
            return Ok(None);
        }
        let chosen = self.choose(offered, previous.as_ref())?;
        let previous = previous.filter(|previous| previous.issuer == chosen.issuer);
        let ca = self
            .issuer_ca
            .clone()
            .or(previous.and_then(|previous| previous.issuer_ca));
        let session = Session::log_in(chosen, ca, self.redirect_port).await?;
        context.token = Some(session.token.clone());
        Ok(Some(session))
    }

    fn choose(
        &self,
        offered: Vec<v1::LoginIssuer>,
        previous: Option<&Session>,
    ) -> Result<v1::LoginIssuer, CliError> {
        let names: Vec<String> = offered
            .iter()
            .map(|it| format!("`{}`", it.name.escape_debug()))
            .collect();
        let chosen = offered.into_iter().find(|it| match &self.issuer {
            Some(wanted) => *wanted == it.name || *wanted == it.issuer,
            None => names.len() == 1 || previous.is_some_and(|previous| previous.issuer == it.issuer),
        });
        chosen.ok_or_else(|| {
            let message = match &self.issuer {
                Some(wanted) => format!("the cluster has no identity provider `{wanted}` for login"),
                None => "the cluster has several identity providers".to_owned(),
            };
            let hint = if names.is_empty() {
                "log in with a token, or start the nodes with --jwt-issuer and --jwt-client-id".to_owned()
            } else {
                format!("select one with --issuer: {}", names.join(", "))
            };
            CliError::usage(message, hint)
        })
    }
}

/// The first line of standard input; `None` if it is empty, for a cluster that requires no token.
fn read_token() -> Result<Option<String>, CliError> {
    if stdin().is_terminal() {
        print_notice("paste the token and press Enter; leave it empty if the cluster requires none");
    }
    let mut line = String::new();
    stdin().read_line(&mut line).map_err(|error| {
        CliError::rejected(format!("the token cannot be read: {error}"), "retry the command")
    })?;
    let token = line.trim();
    Ok((!token.is_empty()).then(|| token.to_owned()))
}

/// Options of `covey logout`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  covey logout\n  covey logout prod\n\n\
    The context keeps its endpoint and CA. A single sign-on refresh token is revoked at the identity\n\
    provider. Other tokens and certificates remain valid until they expire.")]
pub struct Logout {
    /// Name of the context [default: the one given in --context, all with the URL given in --endpoint, or the current one]
    name: Option<String>,
}

impl Logout {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let mut locked = Contexts::lock()?;
        let name = self.name.or_else(|| access.context.clone());
        locked.saved.resolve(name.as_deref())?;
        let current = locked.saved.current.clone();
        let mut names = Vec::new();
        let mut sessions = Vec::new();
        for (key, context) in &mut locked.saved.contexts {
            let is_selected = match (&name, &access.endpoint) {
                (Some(name), _) => name == key,
                (None, Some(endpoint)) => *endpoint == context.endpoint,
                (None, None) => current.as_ref() == Some(key),
            };
            if is_selected {
                context.token = None;
                context.certificate = None;
                sessions.extend(context.session.take());
                names.push(key.clone());
            }
        }
        if names.is_empty() {
            return Err(CliError::rejected(
                "there is no such login",
                "see `covey context list`",
            ));
        }
        locked.store()?;
        for session in sessions {
            match session.revoke().await {
                Ok(true) => {}
                Ok(false) => warn(
                    "the identity provider does not support revocation; the refresh token was only deleted",
                ),
                Err(error) => warn(&format!(
                    "the refresh token was deleted, but not revoked: {}",
                    error.message()
                )),
            }
        }
        Card::default().with("logged out", names).print(access.output);
        Ok(())
    }
}

/// Prints the token that commands would send, after refreshing it if necessary.
pub(super) async fn print_token(access: &Access) -> Result<(), CliError> {
    let context = access.selected_context()?;
    let token = match &context.session {
        Some(session) => Some(session.current(&context.endpoint).await?.token),
        None => context.token.clone(),
    };
    let missing = || {
        CliError::rejected(
            format!("no token is saved for {}", context.endpoint),
            "log in with `covey login`",
        )
    };
    let token = token.ok_or_else(missing)?;
    match access.output {
        Output::Table => print_line(&token),
        Output::Json => Card::default().with("token", token).print(access.output),
    }
    Ok(())
}
