//! The recent truncations of a log, from which a pending acknowledgement learns that its record was removed.

/// How many truncations are remembered one by one.
const MAX_TRUNCATIONS: usize = 16;

/// The lowest offsets that truncations removed. A pending acknowledgement learns from it that its record is
/// gone, although another record may have the same offset by now.
#[derive(Debug, Default)]
pub(super) struct Truncations {
    /// Number of each truncation with the first offset that it removed; both ascend. A truncation is
    /// dropped from the list when a later one removed lower offsets.
    lowest: Vec<(u64, i64)>,
}

impl Truncations {
    /// Notes the truncation with this number, from 1 on.
    pub(super) fn note(&mut self, number: u64, first_cut: i64) {
        self.lowest.retain(|(_, earlier)| *earlier < first_cut);
        self.lowest.push((number, first_cut));
        if self.lowest.len() > MAX_TRUNCATIONS {
            // Merge the two oldest and keep the lower offset. A pending append may then fail although its
            // record is still there, but none succeeds whose record is gone.
            let (_, lower) = self.lowest.remove(0);
            self.lowest[0].1 = lower;
        }
    }

    /// Whether a later truncation removed the record at `offset`, which was appended when there had been
    /// `truncations` of them.
    pub(super) fn removed(&self, offset: i64, truncations: u64) -> bool {
        let later = self.lowest.iter().find(|(number, _)| *number > truncations);
        later.is_some_and(|(_, first_cut)| *first_cut <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_TRUNCATIONS, Truncations};

    #[test]
    fn a_record_is_gone_if_any_truncation_since_went_below_it() {
        let all = [50, 80, 60, 60, 90, 20, 30, 70];
        let mut truncations = Truncations::default();
        for (number, first_cut) in (1..).zip(all) {
            truncations.note(number, first_cut);
        }
        for since in 0..=all.len() {
            for offset in 0..100 {
                let expected = all[since..].iter().any(|first_cut| *first_cut <= offset);
                assert_eq!(
                    truncations.removed(offset, since as u64),
                    expected,
                    "{offset} since {since}"
                );
            }
        }
    }

    #[test]
    fn few_are_remembered_and_none_is_forgotten() {
        let mut truncations = Truncations::default();
        for number in 1..=1_000 {
            truncations.note(number, number as i64 * 10);
        }
        assert_eq!(truncations.lowest.len(), MAX_TRUNCATIONS);
        assert!(truncations.removed(10, 0) && !truncations.removed(9, 0));
        assert!(truncations.removed(10_000, 999) && !truncations.removed(9_999, 999));
        assert!((0..1_000).all(|since| truncations.removed((since as i64 + 1) * 10, since)));
    }
}
