//! Shows what was recorded about a version's original model.

use covey_cli_core::output::Card;
use covey_proto::v1;
use covey_state::registry::typed::TypedSignature;

/// Adds the meaning of the score, and the typed columns, parameters and warnings that the version has.
pub(super) fn describe(card: Card, spec: &v1::VersionSpec) -> Card {
    let Some(Ok(typed)) = spec.typed_signature.clone().map(TypedSignature::try_from) else {
        return card;
    };
    let score = match (typed.score.meaning.describe(), typed.score.name.as_str()) {
        (meaning, "") => meaning.to_owned(),
        (meaning, name) => format!("{meaning} (`{name}`)"),
    };
    let columns = typed.columns.iter().map(|column| match column.shape.as_slice() {
        [] => format!("{} {}", column.name, column.data_type),
        shape => format!("{} {} {shape:?}", column.name, column.data_type),
    });
    let lists = [
        ("columns", columns.collect()),
        ("parameters", typed.parameters),
        ("warnings", typed.warnings),
    ];
    let lists = lists.into_iter().filter(|(_, items)| !items.is_empty());
    lists.fold(card.with("prediction", score), |card, (name, items)| {
        card.with(name, items)
    })
}
