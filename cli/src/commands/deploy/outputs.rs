//! Shows a deployment's outputs.

use covey_cli_core::output::Card;
use covey_proto::v1;
use covey_state::serving::outputs::{self, Output};

/// Adds the names and the version of the outputs, if there are any.
pub(super) fn add_to_card(card: Card, declared: &[v1::DeploymentOutput]) -> Card {
    if declared.is_empty() {
        return card;
    }
    let names: Vec<String> = declared.iter().map(|output| output.name.clone()).collect();
    let parsed: Result<Vec<Output>, _> = declared.iter().cloned().map(Output::try_from).collect();
    // A newer node may accept syntax that this binary does not know.
    let version = parsed.ok().map(|parsed| outputs::version(&parsed));
    card.with("outputs", names).with("outputs version", version)
}
