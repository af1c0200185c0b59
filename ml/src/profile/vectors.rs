//! Groups the inputs of a profile into monitored features. A model reads a vector as one input per component, and each is counted in
//! its own bins, but drift is reported for the vector.

use super::ReferenceProfile;

/// A feature that gets one drift verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Monitored<'a> {
    /// The name of the input or the vector.
    pub name: &'a str,
    /// The positions of its inputs in the profile; at least one.
    pub positions: Vec<usize>,
}

impl ReferenceProfile {
    /// The monitored features, in the order of their first inputs.
    pub fn monitored(&self) -> Vec<Monitored<'_>> {
        let mut monitored: Vec<Monitored<'_>> = Vec::new();
        for (position, feature) in self.features.iter().enumerate() {
            let vector = feature.name.rsplit_once('[').map(|(vector, _)| vector);
            let vector = vector.filter(|vector| self.vectors.contains(*vector));
            match vector.and_then(|vector| monitored.iter().rposition(|it| it.name == vector)) {
                Some(known) => monitored[known].positions.push(position),
                None => monitored.push(Monitored {
                    name: vector.unwrap_or(&feature.name),
                    positions: vec![position],
                }),
            }
        }
        monitored
    }
}
