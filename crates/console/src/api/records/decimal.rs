//! Compares decimal numbers exactly, however many digits they have.

use std::cmp::Ordering;

/// The number `sign` × 0.`digits` × 10^`exponent`. The digits neither begin nor end with 0.
#[derive(Clone, Debug)]
pub(super) struct Decimal {
    sign: i8,
    exponent: i64,
    digits: String,
}

impl Decimal {
    /// Reads a number such as `-12`, `1.10` or `2e-3`.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let (sign, text) = match text {
            [b'-', rest @ ..] => (-1, rest),
            [b'+', rest @ ..] | rest => (1, rest),
        };
        let text = str::from_utf8(text).ok()?;
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|it| it.is_ascii_digit()) {
            return None;
        }
        let digits = all.trim_start_matches('0');
        Some(Self {
            sign: if digits.is_empty() { 0 } else { sign },
            exponent: exponent + digits.len() as i64 - fraction.len() as i64,
            digits: digits.trim_end_matches('0').to_owned(),
        })
    }

    /// Reads a big-endian integer of 4 or 8 bytes. Its first byte must be 0x00 or 0xff, which tells it from text.
    pub(super) fn from_binary(bytes: &[u8]) -> Option<Self> {
        let number = match *bytes {
            [0 | 0xff, _, _, _] => i32::from_be_bytes(bytes.try_into().ok()?).into(),
            [0 | 0xff, ..] => i64::from_be_bytes(bytes.try_into().ok()?),
            _ => return None,
        };
        Self::parse(number.to_string().as_bytes())
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let size = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        match (self.sign, other.sign) {
            (1, 1) => size,
            (-1, -1) => size.reverse(),
            (own, other) => own.cmp(&other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_by_their_values() {
        let ascending = "-1e400 -10=-1E1 -9.5 0=-0=0.00=0e9 0.002=2e-3 .5 1.1=1.10=+01.1 9 100=1e+2 9007199254740992 9007199254740993";
        let ranks = ascending.split(' ').enumerate();
        let all: Vec<_> = ranks
            .flat_map(|(rank, equal)| equal.split('=').map(move |text| (rank, text)))
            .collect();
        let number = |text: &str| Decimal::parse(text.as_bytes());
        for (rank, one) in &all {
            for (other_rank, other) in &all {
                let order = number(one).unwrap().compare(&number(other).unwrap());
                assert_eq!(order, rank.cmp(other_rank), "{one} {other}");
            }
        }
        for text in ["", "-", ".", "1e", "1.2.3", "1,5", "NaN", "1e99999999999"] {
            assert!(number(text).is_none(), "{text}");
        }
    }
}
