//! The `gbtree` and `dart` boosters, which produce margins.

use covey_ml::forest::{Forest, Precision};

use super::file::{Booster, Model, Version};
use super::scikit::Scikit;
use super::tree::TreeReader;
use super::{corrupt, excerpt, unsupported};
use crate::error::Result;

/// Reads a booster with `columns` inputs and base margins `base`.
///
/// # Errors
/// [`crate::ImportError`] if it is corrupt or not a tree ensemble.
pub(super) fn read(
    booster: Booster,
    version: Version,
    columns: usize,
    base: Vec<f64>,
    scikit: &Scikit,
) -> Result<Forest> {
    let dart = booster.name == "dart";
    let model = match (booster.name.as_str(), booster.model, booster.gbtree) {
        ("gbtree", Some(model), _) => model,
        ("dart", _, Some(trees)) => Model {
            weight_drop: booster.weight_drop,
            ..trees.model
        },
        ("gbtree" | "dart", _, _) => return Err(corrupt("gradient_booster", "it has no model")),
        (name, _, _) => return Err(unsupported(format!("the booster {:?}", excerpt(name)))),
    };
    let mut forest = Forest::new(Precision::Single, columns, base.len());
    // The first versions added the sum of the leaves to the base, the later ones add leaf by leaf.
    if version < [1, 3, 0] || (dart && version < [1, 4, 0]) {
        forest.offset = base;
    } else {
        forest.start = base;
    }
    let used = scikit.trees(&model, forest.outputs())?;
    let mut trees = TreeReader::new(forest.outputs());
    let weights = weights(&model)?;
    let files = model.trees.into_iter().zip(model.tree_info).zip(weights);
    for (index, ((file, output), weight)) in files.enumerate().take(used) {
        let tree = if file.id as usize == index {
            trees.read(&file, output, weight)
        } else {
            Err(format!("its id is {}", file.id))
        };
        let tree = tree.map_err(|reason| corrupt(format!("tree {index}"), reason))?;
        forest.trees.push(tree);
    }
    let checked = forest.check();
    checked.map_err(|error| corrupt("gradient_booster", error.to_string()))?;
    Ok(forest)
}

/// The scale factor of each tree's leaves.
fn weights(model: &Model) -> Result<Vec<f32>> {
    let trees = model.trees.len();
    let outputs = model.tree_info.len();
    let weights = model.weight_drop.len();
    if trees == 0 {
        return Err(unsupported("no trees"));
    }
    if outputs != trees || (weights != trees && weights != 0) {
        let reason = format!("there are {trees}, with {outputs} tree_info and {weights} weights");
        return Err(corrupt("trees", reason));
    }
    Ok(match weights {
        0 => vec![1.0; trees],
        _ => model.weight_drop.clone(),
    })
}
