//! `covey auth`: shows permissions, and turns authentication on and off.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice};
use covey_client::Client;
use covey_proto::v1;
use covey_state::access::Limits;

use super::context::identity_card;
use super::login::print_token;
use crate::access::Access;

/// Subcommands of `covey auth`.
#[derive(Debug, clap::Subcommand)]
pub enum Auth {
    /// Show your current identity
    #[command(after_help = "Examples:\n  covey auth whoami")]
    Whoami,
    /// Print your current token for other tools. A single sign-on token is refreshed first if necessary
    #[command(after_help = "Examples:\n  covey auth print-token")]
    PrintToken,
    /// Check whether an action is permitted and explain why. Exits with code 1 if it is denied
    #[command(after_help = "Examples:\n  \
        covey auth can-i predict deployment/fraud\n  \
        covey auth can-i predict deployment/fraud --as alice --group risk\n  \
        covey auth can-i alter model/fraud --as token:ci\n\n\
        Actions: describe, read, write, predict, alter, join, run.\n\
        Objects: cluster, access, audit, KIND/NAME or KIND/*, where KIND is namespace, entity, view,\n\
        column, service, dataset, artifact, model, deployment, job, pipeline, experiment or project. Names are\n\
        those of the selected project; write OTHER.NAME for an object of another one.")]
    CanI {
        /// Action to check
        action: String,
        /// Resource to check, such as deployment/fraud
        object: String,
        /// Check the permissions of another identity: a user name, or token:NAME
        #[arg(long = "as", value_name = "WHO")]
        who: Option<String>,
        /// Group of the user given in --as. May be repeated
        #[arg(long = "group", value_name = "GROUP", requires = "who")]
        groups: Vec<String>,
    },
    /// List roles and their permissions
    #[command(
        after_help = "Examples:\n  covey auth roles\n\nCreate custom roles with `kind: Role` and `covey apply`."
    )]
    Roles,
    /// List role bindings
    #[command(
        after_help = "Examples:\n  covey auth bindings\n\nCreate bindings with `kind: RoleBinding` and `covey apply`."
    )]
    Bindings,
    /// Remove an unused role
    #[command(after_help = "Examples:\n  covey auth remove-role fraud-team")]
    RemoveRole {
        /// Name of the role
        name: String,
    },
    /// Remove a role binding and revoke the permissions it grants
    #[command(after_help = "Examples:\n  covey auth remove-binding fraud-team")]
    RemoveBinding {
        /// Name of the role binding
        name: String,
    },
    /// Require clients to authenticate
    #[command(after_help = "Examples:\n  \
        covey token create root --role admin --expires 365d\n  \
        covey login --endpoint http://127.0.0.1:7400\n  \
        covey auth enable\n\n\
        Requires a valid token with the `admin` role. If the last admin token expires, start a node with\n\
        --without-authentication to regain access.")]
    Enable,
    /// Disable authentication, allowing any caller to perform any action as any user
    #[command(after_help = "Examples:\n  covey auth disable")]
    Disable,
}

impl Auth {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        if matches!(self, Self::PrintToken) {
            return print_token(access).await;
        }
        let client = access.connect().await?;
        match self {
            Self::PrintToken => {}
            Self::Whoami => {
                let identity = client.access().who_am_i(v1::WhoAmIRequest {}).await?;
                identity_card(&identity.into_inner()).print(access.output);
            }
            Self::CanI {
                action,
                object,
                who,
                groups,
            } => {
                let request = v1::CanIRequest {
                    action,
                    object,
                    r#as: who.unwrap_or_default(),
                    groups,
                };
                return can_i(&client, access.output, request).await;
            }
            Self::Roles => roles(&client, access.output).await?,
            Self::Bindings => {
                let request = v1::ListRoleBindingsRequest {};
                let reply = client.access().list_role_bindings(request).await?;
                let mut listing = Listing::new(&["binding", "role", "subjects", "project"]);
                for binding in reply.into_inner().bindings {
                    listing.row([
                        binding.name.into(),
                        binding.role.into(),
                        binding.subjects.into(),
                        binding.project.into(),
                    ]);
                }
                listing.print(access.output);
            }
            Self::RemoveRole { name } => {
                client
                    .access()
                    .remove_role(v1::RemoveRoleRequest { name })
                    .await?;
            }
            Self::RemoveBinding { name } => {
                let request = v1::RemoveRoleBindingRequest { name };
                client.access().remove_role_binding(request).await?;
            }
            Self::Enable => set_authentication(&client, access.output, true).await?,
            Self::Disable => set_authentication(&client, access.output, false).await?,
        }
        Ok(())
    }
}

async fn can_i(client: &Client, output: Output, request: v1::CanIRequest) -> Result<(), CliError> {
    let reply = client.access().can_i(request).await?.into_inner();
    match output {
        Output::Table => {
            let answer = if reply.allowed { "yes" } else { "no" };
            print_line(&format!("{answer}: {}", reply.reason));
        }
        Output::Json => Card::default()
            .with("allowed", reply.allowed)
            .with("reason", reply.reason)
            .print(output),
    }
    if reply.allowed {
        Ok(())
    } else {
        Err(CliError::rejected(
            "that is not allowed",
            "an admin can grant a role with `kind: RoleBinding` or `covey token create`",
        ))
    }
}

async fn roles(client: &Client, output: Output) -> Result<(), CliError> {
    let reply = client.access().list_roles(v1::ListRolesRequest {}).await?;
    let mut listing = Listing::new(&["role", "built in", "allows", "limits", "description"]);
    for role in reply.into_inner().roles {
        let grant = |grant: &v1::Grant| {
            let names = match grant.names.as_slice() {
                [all] if all == "*" => String::new(),
                names => format!(" {}", names.join(", ")),
            };
            format!("{}: {}{names}", grant.actions.join(", "), grant.kinds.join(", "))
        };
        let allows: Vec<String> = role.grants.iter().map(grant).collect();
        listing.row([
            role.name.into(),
            role.built_in.into(),
            allows.join("; ").into(),
            limits_text(role.limits.unwrap_or_default().into()).into(),
            role.description.into(),
        ]);
    }
    listing.print(output);
    Ok(())
}

fn limits_text(limits: Limits) -> String {
    let entries = limits.named().into_iter();
    let entries = entries.filter_map(|(limit, max)| Some(format!("{limit} {}", max?)));
    entries.collect::<Vec<_>>().join(", ")
}

/// Turns authentication on or off, and leaves the other settings as they are.
async fn set_authentication(client: &Client, output: Output, authentication: bool) -> Result<(), CliError> {
    let current = client
        .access()
        .get_access_settings(v1::GetAccessSettingsRequest {})
        .await?;
    let request = v1::AccessSettings {
        authentication,
        ..current.into_inner()
    };
    let settings = client.access().set_access_settings(request).await?.into_inner();
    Card::default()
        .with("authentication", settings.authentication)
        .print(output);
    if authentication {
        if client.access().who_am_i(v1::WhoAmIRequest {}).await.is_err() {
            print_notice("you are not authenticated: run `covey login` with an admin token");
        }
        print_notice("tools that read /metrics need a token with the role `viewer` from now on");
    }
    Ok(())
}
