//! Bit-packed integers with random access.
//!
//! ```text
//! width u8 | base, zigzag varint | if width > 0: step, varint | `width` bits per number, little-endian
//! ```
//!
//! A number is `base + step * bits`. The step is the greatest common divisor of the offsets, so timestamps in whole seconds pay
//! nothing for their microseconds.

use super::MalformedBlock;

/// Appends `numbers` to `out`. The reader must know how many there are.
pub fn write(numbers: &[i64], out: &mut Vec<u8>) {
    let first = numbers.first().copied().unwrap_or(0);
    // Most fields of a block are constant. Unlike the search for the range, this test is vectorized.
    let is_constant =
        numbers.last() == Some(&first) && numbers.iter().fold(0, |all, it| all | (it ^ first)) == 0;
    let others = if is_constant { &[][..] } else { numbers };
    let (base, last) = others
        .iter()
        .fold((first, first), |(min, max), it| (min.min(*it), max.max(*it)));
    let offsets = || {
        numbers
            .iter()
            .map(|number| number.wrapping_sub(base).cast_unsigned())
    };
    let largest = last.abs_diff(base);
    let mut step = largest;
    let mut rest = offsets();
    while step > 1 {
        let divisor = ExactDivisor::new(step);
        let quotient_max = u64::MAX / step;
        let Some(offset) = rest.find(|offset| divisor.divide(*offset) > quotient_max) else {
            break;
        };
        step = gcd(offset, step);
    }
    let width = u64::BITS - largest.checked_div(step).unwrap_or(0).leading_zeros();
    out.push(width as u8);
    write_varint(((base << 1) ^ (base >> 63)).cast_unsigned(), out);
    if width == 0 {
        return;
    }
    write_varint(step, out);
    out.reserve(numbers.len() * width as usize / 8 + 8);
    match step {
        1 => write_bits(offsets(), width, out),
        _ => {
            let divisor = ExactDivisor::new(step);
            write_bits(offsets().map(|offset| divisor.divide(offset)), width, out);
        }
    }
}

/// Divides by multiplying with a modular inverse (Granlund and Montgomery, 1994, section 9).
#[derive(Clone, Copy)]
struct ExactDivisor {
    /// The inverse of the divisor's odd part, modulo 2^64.
    inverse: u64,
    shift: u32,
}

impl ExactDivisor {
    /// `divisor` must not be 0.
    fn new(divisor: u64) -> Self {
        let shift = divisor.trailing_zeros();
        let odd = divisor >> shift;
        // An odd number is its own inverse in three bits, and each Newton step doubles them.
        let inverse = (0..5).fold(odd, |it, _| {
            it.wrapping_mul(2_u64.wrapping_sub(odd.wrapping_mul(it)))
        });
        Self { inverse, shift }
    }

    /// The quotient of a multiple. For any other number, the result exceeds `u64::MAX / divisor`.
    #[inline]
    const fn divide(self, number: u64) -> u64 {
        number.wrapping_mul(self.inverse).rotate_right(self.shift)
    }
}

#[inline]
fn write_bits(numbers: impl Iterator<Item = u64>, width: u32, out: &mut Vec<u8>) {
    let mut word = 0_u64;
    let mut bits = 0;
    for number in numbers {
        word |= number << bits;
        bits += width;
        if bits >= u64::BITS {
            out.extend_from_slice(&word.to_le_bytes());
            bits -= u64::BITS;
            word = number.checked_shr(width - bits).unwrap_or(0);
        }
    }
    out.extend_from_slice(&word.to_le_bytes()[..bits.div_ceil(8) as usize]);
}

const fn gcd(mut one: u64, mut other: u64) -> u64 {
    while other != 0 {
        (one, other) = (other, one % other);
    }
    one
}

/// Appends an unsigned LEB128 varint.
pub fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Reads a varint from the front of `input`.
#[inline]
pub fn read_varint(input: &mut &[u8]) -> Result<u64, MalformedBlock> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *input.split_off_first().ok_or(MalformedBlock)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(MalformedBlock)
}

/// Reads a varint that must not exceed `max`.
#[inline]
pub fn read_count(input: &mut &[u8], max: usize) -> Result<usize, MalformedBlock> {
    let count = usize::try_from(read_varint(input)?).ok();
    count.filter(|count| *count <= max).ok_or(MalformedBlock)
}

/// Integers that [`write()`] has packed.
#[derive(Debug, Clone, Copy)]
pub struct Integers<'a> {
    base: i64,
    step: u64,
    width: usize,
    mask: u64,
    /// The packed bits and whatever follows them, so that most reads can load a whole word.
    bytes: &'a [u8],
}

impl<'a> Integers<'a> {
    /// Reads `count` integers from the front of `input`, in constant time.
    #[inline]
    pub fn read(input: &mut &'a [u8], count: usize) -> Result<Self, MalformedBlock> {
        let width = read_count(input, u64::BITS as usize)?;
        let zigzag = read_varint(input)?;
        let step = if width == 0 { 0 } else { read_varint(input)? };
        let bytes = *input;
        let length = count.checked_mul(width).ok_or(MalformedBlock)?.div_ceil(8);
        *input = bytes.get(length..).ok_or(MalformedBlock)?;
        Ok(Self {
            base: (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed(),
            step,
            width,
            mask: ((1_u128 << width) - 1) as u64,
            bytes,
        })
    }

    /// The value of all integers, if they are equal.
    #[inline]
    pub(super) fn constant(&self) -> Option<i64> {
        (self.width == 0).then_some(self.base)
    }

    /// Appends a function of each of the first `count` integers to `out`.
    #[inline]
    pub(super) fn append<T>(self, count: usize, convert: impl Fn(i64) -> T, out: &mut Vec<T>) {
        // An integer of up to 56 bits is within one word, which must not reach beyond the bytes.
        if self.width > 56 || count * self.width / 8 + 8 > self.bytes.len() {
            return out.extend((0..count).map(|index| convert(self.get(index))));
        }
        out.extend((0..count).map(move |index| {
            let bit = index * self.width;
            let word = self.bytes[bit / 8..bit / 8 + 8].try_into().expect("eight bytes");
            let offset = (u64::from_le_bytes(word) >> (bit % 8)) & self.mask;
            convert(self.base.wrapping_add_unsigned(offset.wrapping_mul(self.step)))
        }));
    }

    /// The integer at `index`, which must be less than their count.
    #[inline(always)]
    pub fn get(&self, index: usize) -> i64 {
        if self.width == 0 {
            return self.base;
        }
        let bit = index * self.width;
        let bytes = &self.bytes[bit / 8..];
        let word = bytes.first_chunk().copied().unwrap_or_else(|| {
            let mut padded = [0; 16];
            padded[..bytes.len()].copy_from_slice(bytes);
            padded
        });
        let offset = (u128::from_le_bytes(word) >> (bit % 8)) as u64 & self.mask;
        self.base.wrapping_add_unsigned(offset.wrapping_mul(self.step))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn integers_round_trip(
            numbers in prop::collection::vec(any::<i64>(), 0..70),
            shift in 0u32..64,
            step in prop::sample::select(vec![1, 7, 1_000_000]),
        ) {
            let numbers: Vec<i64> = numbers.iter().map(|number| (number >> shift).wrapping_mul(step)).collect();
            let mut bytes = Vec::new();
            write(&numbers, &mut bytes);
            let mut input = bytes.as_slice();
            let packed = Integers::read(&mut input, numbers.len()).unwrap();
            prop_assert!(input.is_empty());
            let offsets = numbers.iter().map(|number| number.abs_diff(packed.base));
            prop_assert_eq!(packed.step, offsets.fold(0, gcd));
            for padding in [0, 8] {
                let padded = [bytes.clone(), vec![0xff; padding]].concat();
                let mut all = Vec::new();
                Integers::read(&mut padded.as_slice(), numbers.len()).unwrap().append(numbers.len(), |it| it, &mut all);
                prop_assert_eq!(&all, &numbers);
            }
            prop_assert_eq!((0..numbers.len()).map(|index| packed.get(index)).collect::<Vec<_>>(), numbers);
        }
    }

    #[test]
    fn encoding_is_stable() {
        let mut bytes = Vec::new();
        write(&[-10, 20, 0], &mut bytes);
        assert_eq!(bytes, [2, 19, 10, 0b01_11_00]);
    }
}
