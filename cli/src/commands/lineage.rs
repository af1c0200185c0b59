//! `covey lineage`: prints the dependency graph.

use covey_cli_core::error::CliError;
use covey_cli_core::output::Listing;
use covey_proto::v1;

use crate::access::Access;

/// Options of `covey lineage`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey lineage\n  covey lineage view/payments\n  covey lineage column/payments.amount\n  covey lineage model/fraud@3"
)]
pub struct Lineage {
    /// Only show what is upstream or downstream of this object, given as KIND/NAME or KIND/NAME@VERSION
    object: Option<String>,
}

impl Lineage {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let request = v1::GetLineageRequest {
            object: self.object.unwrap_or_default(),
        };
        let reply = access.connect().await?.definitions().get_lineage(request).await?;
        let mut listing = Listing::new(&["object", "depends on"]);
        for edge in reply.into_inner().edges {
            listing.row([edge.object.into(), edge.depends_on.into()]);
        }
        listing.print(access.output);
        Ok(())
    }
}
