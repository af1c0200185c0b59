//! A document tree for structure-aware mutation.

use crate::hostile::random::Random;

/// Maximum nesting added by one mutation.
const NESTED_MAX: usize = 100;
/// Maximum size of a repeated part, in bytes.
const REPEATED_MAX: usize = 1 << 17;

/// A part of a document.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Part {
    /// An encoded number, string or key.
    Bytes(Vec<u8>),
    /// Child parts and their framing.
    Group(Bond, Vec<Part>),
}

/// How a group's parts are encoded.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Bond {
    /// A prefix, separator and suffix.
    Joined(&'static str, &'static str, &'static str),
    /// A counted UBJSON array, with an optional element type.
    Counted(Option<u8>),
    /// A length-delimited protobuf field with this key.
    Field(u64),
}

/// Replaces bytes with an edge-case value.
pub(crate) type Odd = fn(&mut Random, &[u8]) -> Vec<u8>;

impl Part {
    /// Serializes the document.
    pub(crate) fn file(&self) -> Vec<u8> {
        let mut file = Vec::new();
        self.write(&mut file);
        file
    }

    fn write(&self, file: &mut Vec<u8>) {
        let (bond, parts) = match self {
            Part::Bytes(bytes) => return file.extend(bytes),
            Part::Group(bond, parts) => (bond, parts),
        };
        match bond {
            Bond::Joined(open, between, close) => {
                file.extend(open.as_bytes());
                for (place, part) in parts.iter().enumerate() {
                    if place > 0 {
                        file.extend(between.as_bytes());
                    }
                    part.write(file);
                }
                file.extend(close.as_bytes());
            }
            Bond::Counted(marker) => {
                file.push(b'[');
                file.extend(marker.iter().flat_map(|marker| [b'$', *marker]));
                file.extend(b"#L");
                file.extend((parts.len() as u64).to_be_bytes());
                parts.iter().for_each(|part| part.write(file));
            }
            Bond::Field(key) => {
                let mut content = Vec::new();
                parts.iter().for_each(|part| part.write(&mut content));
                prost::encoding::encode_varint(*key, file);
                prost::encoding::encode_varint(content.len() as u64, file);
                file.extend(content);
            }
        }
    }

    /// Approximate size in bytes.
    fn size(&self) -> usize {
        match self {
            Part::Bytes(bytes) => bytes.len() + 1,
            Part::Group(_, parts) => parts.iter().map(Part::size).sum::<usize>() + 2,
        }
    }

    /// Whether a random descent stops here.
    fn ends(&self, random: &mut Random) -> bool {
        match self {
            Part::Group(_, parts) if !parts.is_empty() => random.below(4) == 0,
            Part::Group(..) | Part::Bytes(_) => true,
        }
    }

    /// Picks a random part. Short lists are chosen as often as long ones.
    fn any(&self, random: &mut Random) -> &Part {
        match self {
            Part::Group(_, parts) if !self.ends(random) => random.one(parts).any(random),
            Part::Group(..) | Part::Bytes(_) => self,
        }
    }

    fn any_mut(&mut self, random: &mut Random) -> &mut Part {
        if self.ends(random) {
            return self;
        }
        match self {
            Part::Group(_, parts) => {
                let place = random.below(parts.len());
                parts[place].any_mut(random)
            }
            Part::Bytes(_) => self,
        }
    }

    /// Mutates one part: inserts an edge case, splices from `other` or rearranges its children.
    pub(crate) fn change(&mut self, random: &mut Random, other: &Part, odd: Odd) {
        match self.any_mut(random) {
            Part::Bytes(bytes) if random.below(4) > 0 => *bytes = odd(random, bytes),
            part @ Part::Bytes(_) => *part = other.any(random).clone(),
            Part::Group(bond, parts) => {
                if parts.is_empty() || random.below(5) == 0 {
                    let place = random.below(parts.len() + 1);
                    return parts.insert(place, other.any(random).clone());
                }
                let (place, second) = (random.below(parts.len()), random.below(parts.len()));
                match random.below(10) {
                    0 => drop(parts.remove(place)),
                    1..4 => parts.swap(place, second),
                    4..7 => parts[place] = parts[second].clone(),
                    7 => parts.truncate(place),
                    8 => {
                        let times = random.below(REPEATED_MAX / parts[place].size() + 2);
                        let repeated = vec![parts[place].clone(); times];
                        parts.splice(place..place, repeated);
                    }
                    _ => {
                        for _ in 0..random.below(NESTED_MAX) {
                            *parts = vec![Part::Group(*bond, std::mem::take(parts))];
                        }
                    }
                }
            }
        }
    }
}
