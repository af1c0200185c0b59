//! `covey upgrade uploads`: lists the unreferenced uploads of earlier releases, and releases them to garbage collection.

use std::collections::BTreeSet;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice, timestamp_json, warn};
use covey_client::Client;
use covey_proto::v1;

/// Options of `covey upgrade uploads`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey upgrade uploads\n  covey upgrade uploads --release\n\n\
    Files are listed as chunks of up to 1 MiB, by the hashes in their manifests. To keep a file, attach\n\
    it to a run or a model version before you release the others."
)]
pub struct Uploads {
    /// Let garbage collection delete the listed chunks after the nodes' --artifact-grace
    #[arg(long)]
    release: bool,
}

impl Uploads {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let mut cluster = client.cluster();
        let mut pages = Vec::new();
        let mut warnings = BTreeSet::new();
        let mut request = v1::ListHeldUploadsRequest::default();
        loop {
            let page = cluster.list_held_uploads(request.clone()).await?.into_inner();
            pages.push(page.chunks);
            warnings.extend(page.warnings);
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        listing(&pages).print(output);
        if pages.iter().all(Vec::is_empty) {
            print_notice("no held uploads were found");
        } else if self.release {
            for page in pages {
                let sha256 = page.into_iter().map(|chunk| chunk.sha256).collect();
                let released = cluster.release_held_uploads(v1::ReleaseHeldUploadsRequest { sha256 });
                warnings.extend(released.await?.into_inner().warnings);
            }
            print_notice(
                "released: garbage collection deletes these chunks if they stay unused for --artifact-grace",
            );
        } else {
            print_notice("these chunks are kept until you run `covey upgrade uploads --release`");
        }
        for warning in &warnings {
            warn(warning);
        }
        if warnings.is_empty() {
            Ok(())
        } else {
            Err(CliError::unavailable(
                "not every node was included",
                "start or upgrade those nodes, then repeat the command",
            ))
        }
    }
}

/// In the order of writing, which keeps a file's chunks together.
fn listing(pages: &[Vec<v1::HeldChunk>]) -> Listing {
    let mut chunks: Vec<&v1::HeldChunk> = pages.iter().flatten().collect();
    chunks.sort_by_key(|chunk| chunk.written_at_micros);
    let mut listing = Listing::new(&["sha256", "bytes", "written", "nodes"]);
    for chunk in chunks {
        listing.row([
            chunk.sha256.clone().into(),
            chunk.disk_bytes.into(),
            timestamp_json(chunk.written_at_micros),
            chunk.nodes.clone().into(),
        ]);
    }
    listing
}
