//! Shrinks a failing schedule by removing progressively smaller chunks of faults while it still fails.

/// Finds a minimal subset of `count` faults for which `fails` is true. It must be true for the full set.
pub fn shrink(count: usize, mut fails: impl FnMut(&[usize]) -> bool) -> Vec<usize> {
    let mut kept: Vec<usize> = (0..count).collect();
    let mut part = count.div_ceil(2);
    while part > 0 {
        let (mut from, mut smaller) = (0, false);
        while from < kept.len() {
            let to = (from + part).min(kept.len());
            let fewer = [&kept[..from], &kept[to..]].concat();
            if fails(&fewer) {
                kept = fewer;
                smaller = true;
            } else {
                from = to;
            }
        }
        // A fault that was needed at first may be superfluous once others are gone.
        if !(smaller && part == 1) {
            part /= 2;
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_needed_stays_and_nothing_else() {
        let needs =
            |needed: &'static [usize]| move |kept: &[usize]| needed.iter().all(|one| kept.contains(one));
        assert_eq!(shrink(100, needs(&[3, 77])), [3, 77]);
        assert_eq!(shrink(1, needs(&[0])), [0]);
        assert_eq!(shrink(10, needs(&[])), Vec::<usize>::new());
    }
}
