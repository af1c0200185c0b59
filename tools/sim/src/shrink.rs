//! Shrinks a failing schedule by removing progressively smaller chunks of faults while it still fails.

/// Finds a minimal subset of `count` faults for which `fails` is true. It must be true for the full set.
pub fn shrink(count: usize, mut fails: impl FnMut(&[usize]) -> bool) -> Vec<usize> {
    let mut retained: Vec<usize> = (0..count).collect();
    let mut chunk_len = count.div_ceil(2);
    while chunk_len > 0 {
        let mut from = 0;
        let mut shrunk = false;
        while from < retained.len() {
            let to = (from + chunk_len).min(retained.len());
            let candidate = [&retained[..from], &retained[to..]].concat();
            if fails(&candidate) {
                retained = candidate;
                shrunk = true;
            } else {
                from = to;
            }
        }
        // A fault that was needed at first may be superfluous once others are gone.
        if !(shrunk && chunk_len == 1) {
            chunk_len /= 2;
        }
    }
    retained
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_required_faults_remain() {
        let needs = |needed: &'static [usize]| {
            move |retained: &[usize]| needed.iter().all(|one| retained.contains(one))
        };
        assert_eq!(shrink(100, needs(&[3, 77])), [3, 77]);
        assert_eq!(shrink(1, needs(&[0])), [0]);
        assert_eq!(shrink(10, needs(&[])), Vec::<usize>::new());
    }
}
