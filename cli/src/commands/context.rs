//! `covey login` and `covey context`: store the endpoints and tokens of several clusters.

use std::io::{IsTerminal as _, stdin};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, print_notice};
use covey_proto::v1;
use covey_state::access::Secret;

use crate::access::Access;
use crate::contexts::{Contexts, unknown};

/// Options of `covey login`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey login prod --endpoint http://10.0.0.1:7400 < token.txt\n  \
    covey login prod --ca ca.crt --cert alice.crt --key alice.key --endpoint https://10.0.0.1:7400\n  \
    covey login laptop\n\n\
    The token is read from --token, COVEY_TOKEN or standard input, and validated. It is saved with\n\
    owner-only permissions to the file named by COVEY_CONTEXTS (default:\n\
    ~/.config/covey/contexts.json), and is sent only to this endpoint.")]
pub struct Login {
    /// Name of the context to create or update
    #[arg(default_value = "default")]
    name: String,
}

impl Login {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let mut saved = Contexts::load()?;
        let mut context = access.resolve_context(saved.contexts.get(&self.name).cloned());
        if access.token.is_none() && context.certificate.is_none() {
            context.token = read_token()?;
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
            return Err(CliError::rejected(
                "the token is not valid for this cluster",
                "create one with `covey token create`, or log in without one while authentication is disabled",
            ));
        }
        // Relative paths would break in other working directories.
        context.make_absolute()?;
        saved.contexts.insert(self.name.clone(), context);
        saved.current = Some(self.name.clone());
        saved.store()?;
        identity_card(&identity)
            .with("context", self.name)
            .print(access.output);
        Ok(())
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

/// Formats an identity as reported by the cluster.
pub(crate) fn identity_card(identity: &v1::Identity) -> Card {
    let granted = |granted: &v1::GivenRole| match granted.binding.as_str() {
        "" => granted.role.clone(),
        binding => format!("{} (binding {binding})", granted.role),
    };
    let roles: Vec<String> = identity.roles.iter().map(granted).collect();
    Card::default()
        .with("name", identity.name.clone())
        .with("proved by", identity.method.clone())
        .with("role", identity.role.clone())
        .with("roles", roles)
        .with("groups", identity.groups.clone())
}

/// Subcommands of `covey context`.
#[derive(Debug, clap::Subcommand)]
pub enum ContextCommand {
    /// List contexts, omitting their tokens
    #[command(after_help = "Examples:\n  covey context list")]
    List,
    /// Set the current context
    #[command(
        after_help = "Examples:\n  covey context use prod\n  COVEY_CONTEXT=test covey status      override it for one command"
    )]
    Use {
        /// Name of the context
        name: String,
    },
    /// Remove a context and its saved token. The token remains valid until it expires or is revoked
    #[command(after_help = "Examples:\n  covey context remove test")]
    Remove {
        /// Name of the context
        name: String,
    },
}

impl ContextCommand {
    pub(crate) fn run(self, access: &Access) -> Result<(), CliError> {
        let mut saved = Contexts::load()?;
        match self {
            Self::List => {
                let mut listing = Listing::new(&["context", "endpoint", "token", "current"]);
                for (name, context) in &saved.contexts {
                    listing.row([
                        name.clone().into(),
                        context.endpoint.clone().into(),
                        context.token.is_some().into(),
                        (saved.current.as_ref() == Some(name)).into(),
                    ]);
                }
                listing.print(access.output);
                return Ok(());
            }
            Self::Use { name } => {
                saved.resolve(Some(&name))?;
                saved.current = Some(name);
            }
            Self::Remove { name } => {
                saved.contexts.remove(&name).ok_or_else(|| unknown(&name))?;
                saved.current = saved.current.filter(|current| *current != name);
            }
        }
        saved.store()
    }
}
