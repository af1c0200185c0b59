//! How models read vectors: each component is a numeric input named `vector[index]`. Feature names cannot have that form, so such
//! a name never refers to another feature of a service.

use std::collections::BTreeMap;

use super::SignatureField;
use crate::value::vector::DIMENSION_MAX;
use crate::value::{DataType, FeatureKind};

/// The name of the model input for one component of a vector.
pub fn name(vector: &str, index: usize) -> String {
    format!("{vector}[{index}]")
}

/// The vector and the index in an input name, if it is the [`name`] of a component.
pub fn split(input: &str) -> Option<(&str, usize)> {
    let (vector, digits) = input.strip_suffix(']')?.rsplit_once('[')?;
    let is_canonical = digits == "0" || digits.starts_with(|first| matches!(first, '1'..='9'));
    let index = digits.parse::<u16>().ok()?;
    (is_canonical && index < DIMENSION_MAX && !vector.is_empty()).then_some((vector, index.into()))
}

/// The feature that an input is read from: the vector for a component, and otherwise the input itself.
pub fn feature(input: &str) -> &str {
    split(input).map_or(input, |(vector, _)| vector)
}

/// The model inputs that a feature of this type provides. Lists and bytes provide none.
pub fn fields(feature: &str, data_type: DataType) -> Vec<SignatureField> {
    let field = |name: String, kind: FeatureKind| SignatureField { name, kind };
    match (data_type, data_type.feature_kind()) {
        (DataType::Vector(dimension), _) => (0..usize::from(dimension))
            .map(|index| field(name(feature, index), FeatureKind::Numeric))
            .collect(),
        (_, Some(kind)) => vec![field(feature.to_owned(), kind)],
        (_, None) => Vec::new(),
    }
}

/// The vectors whose components are among these inputs, each with the dimension that reaches its last one.
pub fn vectors<'a>(inputs: impl IntoIterator<Item = &'a str>) -> BTreeMap<String, u16> {
    let mut found: BTreeMap<&str, u16> = BTreeMap::new();
    for (vector, index) in inputs.into_iter().filter_map(split) {
        let dimension = found.entry(vector).or_default();
        *dimension = u16::try_from(index + 1).unwrap_or(u16::MAX).max(*dimension);
    }
    let owned = |(vector, dimension): (&str, u16)| (vector.to_owned(), dimension);
    found.into_iter().map(owned).collect()
}

/// The [`vectors`] of a signature.
pub fn vectors_of(signature: &[SignatureField]) -> BTreeMap<String, u16> {
    vectors(signature.iter().map(|field| field.name.as_str()))
}

/// Replaces each range such as `taste[0:3]` by the names of its components. The end is exclusive.
pub fn expand(inputs: &[String]) -> Vec<String> {
    let components = |input: &String| {
        let (vector, range) = input.strip_suffix(']')?.rsplit_once('[')?;
        let (first, end) = range.split_once(':')?;
        let first = first.parse::<u16>().ok()?;
        let end = end.parse::<u16>().ok()?;
        let names = (first..end).map(|index| name(vector, index.into()));
        (first < end && end <= DIMENSION_MAX).then(|| names.collect::<Vec<_>>())
    };
    let names = |input: &String| components(input).unwrap_or_else(|| vec![input.clone()]);
    inputs.iter().flat_map(names).collect()
}

impl SignatureField {
    /// The name of the feature that this input is read from; see [`feature`].
    pub fn feature(&self) -> &str {
        feature(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_names_are_components() {
        assert_eq!(split(&name("taste", 12)), Some(("taste", 12)));
        assert_eq!(feature("taste[0]"), "taste");
        for other in [
            "taste",
            "taste[]",
            "taste[01]",
            "taste[+1]",
            "[1]",
            "taste[16384]",
        ] {
            assert_eq!((split(other), feature(other)), (None, other));
        }
    }

    #[test]
    fn ranges_expand_to_components() {
        let inputs = ["taste[0:2]", "price", "taste[2]", "empty[1:1]"].map(str::to_owned);
        let expected = ["taste[0]", "taste[1]", "price", "taste[2]", "empty[1:1]"];
        assert_eq!(expand(&inputs), expected);
    }

    #[test]
    fn a_vector_provides_one_numeric_input_per_component() {
        let mut signature = fields("taste", DataType::Vector(3));
        signature.extend(fields("city", DataType::String));
        signature.extend(fields("photo", DataType::Bytes));
        let names: Vec<&str> = signature.iter().map(|field| field.name.as_str()).collect();
        assert_eq!(names, ["taste[0]", "taste[1]", "taste[2]", "city"]);
        assert_eq!(vectors_of(&signature), [("taste".to_owned(), 3)].into());
    }
}
