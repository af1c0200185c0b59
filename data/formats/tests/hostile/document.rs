//! A document as a tree of parts, so that it can be changed and still be a document.

use crate::hostile::random::Random;

/// How often a part is put into itself, at the most.
const NESTED_MAX: usize = 100;
/// What a repeated part may grow to, in bytes.
const REPEATED_MAX: usize = 1 << 17;

/// A part of a document.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Part {
    /// A number, a text or a key, as it stands in the file.
    Bytes(Vec<u8>),
    /// Other parts, and what holds them together.
    Group(Bond, Vec<Part>),
}

/// What holds parts together.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Bond {
    /// What stands before the first, between each two, and after the last.
    Joined(&'static str, &'static str, &'static str),
    /// An array of UBJSON whose length comes first, and before it the type of its values if they have one.
    Counted(Option<u8>),
    /// The protobuf field with this key, whose length in bytes comes first.
    Field(u64),
}

/// Makes bytes that a reader may stumble over in the place of others.
pub(crate) type Odd = fn(&mut Random, &[u8]) -> Vec<u8>;

impl Part {
    /// The file.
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

    /// About how many bytes it has.
    fn size(&self) -> usize {
        match self {
            Part::Bytes(bytes) => bytes.len() + 1,
            Part::Group(_, parts) => parts.iter().map(Part::size).sum::<usize>() + 2,
        }
    }

    /// Whether a search for any part ends with this one.
    fn ends(&self, random: &mut Random) -> bool {
        match self {
            Part::Group(_, parts) if !parts.is_empty() => random.below(4) == 0,
            Part::Group(..) | Part::Bytes(_) => true,
        }
    }

    /// Any part. Those with few neighbours are found as often as those of a long list.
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

    /// Changes one part: into odd bytes, a part of another document, or itself with its parts changed.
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
