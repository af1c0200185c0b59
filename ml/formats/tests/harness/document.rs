//! A document tree for structure-aware mutation.

use crate::harness::random::Random;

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
    Group(Framing, Vec<Part>),
}

/// How a group's parts are encoded.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Framing {
    /// A prefix, separator and suffix.
    Joined(&'static str, &'static str, &'static str),
    /// A counted UBJSON array, with an optional element type.
    Counted(Option<u8>),
    /// A length-delimited protobuf field with this key.
    Field(u64),
}

/// Replaces bytes with an edge-case value.
pub(crate) type Mutator = fn(&mut Random, &[u8]) -> Vec<u8>;

impl Part {
    /// Serializes the document.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut file = Vec::new();
        self.write(&mut file);
        file
    }

    fn write(&self, file: &mut Vec<u8>) {
        let (framing, parts) = match self {
            Part::Bytes(bytes) => return file.extend(bytes),
            Part::Group(framing, parts) => (framing, parts),
        };
        match framing {
            Framing::Joined(open, separator, close) => {
                file.extend(open.as_bytes());
                for (index, part) in parts.iter().enumerate() {
                    if index > 0 {
                        file.extend(separator.as_bytes());
                    }
                    part.write(file);
                }
                file.extend(close.as_bytes());
            }
            Framing::Counted(marker) => {
                file.push(b'[');
                file.extend(marker.iter().flat_map(|marker| [b'$', *marker]));
                file.extend(b"#L");
                file.extend((parts.len() as u64).to_be_bytes());
                parts.iter().for_each(|part| part.write(file));
            }
            Framing::Field(key) => {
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
    fn pick(&self, random: &mut Random) -> &Part {
        match self {
            Part::Group(_, parts) if !self.ends(random) => random.choose(parts).pick(random),
            Part::Group(..) | Part::Bytes(_) => self,
        }
    }

    fn pick_mut(&mut self, random: &mut Random) -> &mut Part {
        if self.ends(random) {
            return self;
        }
        match self {
            Part::Group(_, parts) => {
                let index = random.below(parts.len());
                parts[index].pick_mut(random)
            }
            Part::Bytes(_) => self,
        }
    }

    /// Mutates one part: inserts an edge case, splices from `other` or rearranges its children.
    pub(crate) fn mutate(&mut self, random: &mut Random, other: &Part, mutator: Mutator) {
        match self.pick_mut(random) {
            Part::Bytes(bytes) if random.below(4) > 0 => *bytes = mutator(random, bytes),
            part @ Part::Bytes(_) => *part = other.pick(random).clone(),
            Part::Group(framing, parts) => {
                if parts.is_empty() || random.below(5) == 0 {
                    let index = random.below(parts.len() + 1);
                    return parts.insert(index, other.pick(random).clone());
                }
                let index = random.below(parts.len());
                let second = random.below(parts.len());
                match random.below(10) {
                    0 => drop(parts.remove(index)),
                    1..4 => parts.swap(index, second),
                    4..7 => parts[index] = parts[second].clone(),
                    7 => parts.truncate(index),
                    8 => {
                        let times = random.below(REPEATED_MAX / parts[index].size() + 2);
                        let repeated = vec![parts[index].clone(); times];
                        parts.splice(index..index, repeated);
                    }
                    _ => {
                        for _ in 0..random.below(NESTED_MAX) {
                            *parts = vec![Part::Group(*framing, std::mem::take(parts))];
                        }
                    }
                }
            }
        }
    }
}
