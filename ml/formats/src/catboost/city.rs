//! The original `CityHash64` by Geoff Pike and Jyrki Alakuijala, which CatBoost uses to hash strings.

const K0: u64 = 0xc3a5_c85c_97cb_3127;
const K1: u64 = 0xb492_b66f_be98_f273;
const K2: u64 = 0x9ae1_6a3b_2f90_404f;
const K3: u64 = 0xc949_d7c7_509e_6557;
const MIX: u64 = 0x9ddf_ea08_eb38_2d69;

/// Hashes a string.
pub(super) fn city_hash(text: &[u8]) -> u64 {
    match text.len() {
        0..=16 => hash_len_0_to_16(text),
        17..=32 => hash_len_17_to_32(text),
        33..=64 => hash_len_33_to_64(text),
        _ => hash_long(text),
    }
}

fn hash_len_0_to_16(text: &[u8]) -> u64 {
    let length = text.len();
    match length {
        0 => K2,
        1..=3 => {
            let [first, middle, last] = [text[0], text[length / 2], text[length - 1]].map(u64::from);
            let start = first + (middle << 8);
            let end = length as u64 + (last << 2);
            shift_mix(start.wrapping_mul(K2) ^ end.wrapping_mul(K3)).wrapping_mul(K2)
        }
        4..=8 => {
            let start = length as u64 + (u64::from(fetch32(text, 0)) << 3);
            hash_128_to_64(start, u64::from(fetch32(text, length - 4)))
        }
        _ => {
            let end = fetch64(text, length - 8);
            let rotated = end.wrapping_add(length as u64).rotate_right(length as u32);
            hash_128_to_64(fetch64(text, 0), rotated) ^ end
        }
    }
}

fn hash_len_17_to_32(text: &[u8]) -> u64 {
    let length = text.len();
    let first = fetch64(text, 0).wrapping_mul(K1);
    let second = fetch64(text, 8);
    let last = fetch64(text, length - 8).wrapping_mul(K2);
    let before = fetch64(text, length - 16).wrapping_mul(K0);
    let left = first.wrapping_sub(second).rotate_right(43);
    let right = first.wrapping_add((second ^ K3).rotate_right(20));
    hash_128_to_64(
        left.wrapping_add(last.rotate_right(30)).wrapping_add(before),
        right.wrapping_sub(last).wrapping_add(length as u64),
    )
}

fn hash_len_33_to_64(text: &[u8]) -> u64 {
    let end = text.len();
    let length = end as u64;
    let seed = length.wrapping_add(fetch64(text, end - 16)).wrapping_mul(K0);
    let first = half_of_64(text, 0, fetch64(text, 0).wrapping_add(seed), fetch64(text, 24));
    let seed = fetch64(text, 16).wrapping_add(fetch64(text, end - 32));
    let second = half_of_64(text, end - 32, seed, fetch64(text, end - 8));
    let crossed = first.0.wrapping_add(second.1).wrapping_mul(K2);
    let mixed = shift_mix(crossed.wrapping_add(second.0.wrapping_add(first.1).wrapping_mul(K0)));
    shift_mix(mixed.wrapping_mul(K0).wrapping_add(first.1)).wrapping_mul(K2)
}

/// Two numbers from the 32 bytes at `at`.
fn half_of_64(text: &[u8], at: usize, start: u64, last: u64) -> (u64, u64) {
    let rotated = start.wrapping_add(last).rotate_right(52);
    let second = start.wrapping_add(fetch64(text, at + 8));
    let third = second.wrapping_add(fetch64(text, at + 16));
    let sum = start.rotate_right(37).wrapping_add(second.rotate_right(7));
    (
        third.wrapping_add(last),
        rotated.wrapping_add(third.rotate_right(31)).wrapping_add(sum),
    )
}

/// Hashes the end first, then one block of 64 bytes after another.
fn hash_long(text: &[u8]) -> u64 {
    let end = text.len();
    let length = end as u64;
    let mut x = fetch64(text, 0);
    let mut y = fetch64(text, end - 16) ^ K1;
    let mut z = fetch64(text, end - 56) ^ K0;
    let mut v = weak_hash_32(text, end - 64, length, y);
    let mut w = weak_hash_32(text, end - 32, length.wrapping_mul(K1), K0);
    z = z.wrapping_add(shift_mix(v.1).wrapping_mul(K1));
    x = z.wrapping_add(x).rotate_right(39).wrapping_mul(K1);
    y = y.rotate_right(33).wrapping_mul(K1);
    for at in (0..(end - 1) / 64).map(|block| block * 64) {
        let sum = x.wrapping_add(y).wrapping_add(v.0);
        x = sum.wrapping_add(fetch64(text, at + 16)).rotate_right(37);
        x = x.wrapping_mul(K1) ^ w.1;
        let sum = y.wrapping_add(v.1).wrapping_add(fetch64(text, at + 48));
        y = sum.rotate_right(42).wrapping_mul(K1) ^ v.0;
        z = (z ^ w.0).rotate_right(33);
        v = weak_hash_32(text, at, v.1.wrapping_mul(K1), x.wrapping_add(w.0));
        w = weak_hash_32(text, at + 32, z.wrapping_add(w.1), y);
        (x, z) = (z, x);
    }
    let left = hash_128_to_64(v.0, w.0).wrapping_add(shift_mix(y).wrapping_mul(K1));
    hash_128_to_64(left.wrapping_add(z), hash_128_to_64(v.1, w.1).wrapping_add(x))
}

/// Mixes the 32 bytes at `at` into two numbers.
fn weak_hash_32(text: &[u8], at: usize, a: u64, b: u64) -> (u64, u64) {
    let last = fetch64(text, at + 24);
    let a = a.wrapping_add(fetch64(text, at));
    let b = b.wrapping_add(a).wrapping_add(last).rotate_right(21);
    let sum = a
        .wrapping_add(fetch64(text, at + 8))
        .wrapping_add(fetch64(text, at + 16));
    let rotated = b.wrapping_add(sum.rotate_right(44));
    (sum.wrapping_add(last), rotated.wrapping_add(a))
}

fn hash_128_to_64(low: u64, high: u64) -> u64 {
    let first = shift_mix((low ^ high).wrapping_mul(MIX));
    shift_mix((high ^ first).wrapping_mul(MIX)).wrapping_mul(MIX)
}

fn shift_mix(value: u64) -> u64 {
    value ^ (value >> 47)
}

fn fetch64(text: &[u8], at: usize) -> u64 {
    let bytes = text[at..].first_chunk();
    u64::from_le_bytes(*bytes.expect("callers read within bounds"))
}

fn fetch32(text: &[u8], at: usize) -> u32 {
    let bytes = text[at..].first_chunk();
    u32::from_le_bytes(*bytes.expect("callers read within bounds"))
}

#[cfg(test)]
mod tests {
    use super::city_hash;

    #[test]
    fn hashes_match_catboost_for_every_length() {
        let base = "The quick brown fox jumps over the lazy dog, 0123456789 times; ßüö and then once more around the \
                    whole block until dusk.";
        let start = |characters: usize| base.chars().take(characters).collect::<String>();
        let known = [
            (String::new(), 797_982_799),
            ("a".to_owned(), 3_489_901_818),
            ("xyz".to_owned(), 3_396_490_309),
            ("ü".to_owned(), 3_774_041_690),
            ("12345".to_owned(), 151_767_304),
            ("ninechars".to_owned(), 1_027_280_714),
            ("sixteen bytes ok".to_owned(), 2_612_430_904),
            ("seventeen bytes !".to_owned(), 4_238_315_046),
            (start(32), 704_156_603),
            (start(33), 2_239_288_843),
            (start(63), 2_981_876_549),
            (start(64), 1_660_167_640),
            (start(65), 2_908_121_671),
            (start(110), 3_558_086_389),
            (base.repeat(2), 3_839_306_491),
        ];
        for (text, expected) in known {
            let hash = city_hash(text.as_bytes()) as u32;
            assert_eq!(hash, expected, "{text:?}");
        }
    }
}
