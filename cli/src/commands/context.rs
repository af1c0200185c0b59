//! `covey context`: selects among the saved endpoints and credentials of several clusters.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing};
use covey_proto::v1;

use crate::access::Access;
use crate::contexts::{Contexts, unknown};

/// Formats an identity as reported by the cluster.
pub(crate) fn identity_card(identity: &v1::Identity) -> Card {
    let granted = |granted: &v1::GivenRole| {
        let role = match granted.project.as_str() {
            "" => granted.role.clone(),
            project => format!("{} in {project}", granted.role),
        };
        match granted.binding.as_str() {
            "" => role,
            binding => format!("{role} (binding {binding})"),
        }
    };
    let roles: Vec<String> = identity.roles.iter().map(granted).collect();
    let card = Card::default()
        .with("name", identity.name.clone())
        .with("proved by", identity.method.clone())
        .with("role", identity.role.clone())
        .with("roles", roles)
        .with("groups", identity.groups.clone());
    if identity.project.is_empty() {
        card
    } else {
        card.with("project", identity.project.clone())
    }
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
        match self {
            Self::List => {
                let saved = Contexts::load()?;
                let mut listing = Listing::new(&["context", "endpoint", "token", "current"]);
                for (name, context) in &saved.contexts {
                    listing.row([
                        name.clone().into(),
                        context.endpoint.clone().into(),
                        (context.token.is_some() || context.session.is_some()).into(),
                        (saved.current.as_ref() == Some(name)).into(),
                    ]);
                }
                listing.print(access.output);
                Ok(())
            }
            Self::Use { name } => {
                let mut locked = Contexts::lock()?;
                locked.saved.resolve(Some(&name))?;
                locked.saved.current = Some(name);
                locked.store()
            }
            Self::Remove { name } => {
                let mut locked = Contexts::lock()?;
                locked
                    .saved
                    .contexts
                    .remove(&name)
                    .ok_or_else(|| unknown(&name))?;
                locked.saved.current.take_if(|current| *current == name);
                locked.store()
            }
        }
    }
}
