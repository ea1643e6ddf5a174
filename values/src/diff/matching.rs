//! Matches the elements or the keys of two encodings, which may have another order, and may be rounded.
//!
//! A wrong match can only add differences, because the diff then compares the two parts in full.

use crate::codec::CodecError;
use crate::digest::{Options, Reader};

/// The measures of likeness, from the strictest on. The last one matches all that remains, in its order.
const MEASURES: [Measure; 4] = [
    exact_sum,
    |part| Ok(Reader::sums(part, LOOSE)?.data),
    |part| Ok(Reader::sums(part, LOOSE)?.outline),
    |_| Ok(0),
];
const LOOSE: Options =
    Options { has_types: false, has_order: false, drops_empty: true, is_coarse: true };

type Measure = fn(&[u8]) -> Result<u64, CodecError>;

/// Positions in the two lists.
pub(super) struct Matched {
    pub(super) pairs: Vec<(usize, usize)>,
    /// The parts for which the own list is too short.
    pub(super) unmatched: Vec<usize>,
}

/// Returns a hash in which two parts differ if the diff would find anything.
pub(super) fn exact_sum(part: &[u8]) -> Result<u64, CodecError> {
    Ok(Reader::sums(part, Options { has_order: true, ..Options::default() })?.order)
}

pub(super) fn match_up(got: &[&[u8]], own: &[&[u8]]) -> Result<Matched, CodecError> {
    let mut pairs = Vec::new();
    let mut got_left = Vec::from_iter(0..got.len());
    let mut own_left = Vec::from_iter(0..own.len());
    for measure in MEASURES {
        if got_left.is_empty() || own_left.is_empty() {
            break;
        }
        let mut got_sums = measured(got, &got_left, measure)?;
        let mut own_sums = measured(own, &own_left, measure)?;
        // A part that has stayed in its position must not take the match of another one.
        let has_stayed = |sum: &(u64, usize)| own_sums.binary_search(sum).is_ok();
        let stayed = Vec::from_iter(got_sums.extract_if(.., |sum| has_stayed(sum)));
        own_sums.retain(|sum| stayed.binary_search(sum).is_err());
        pairs.extend(stayed.iter().map(|(_, at)| (*at, *at)));
        got_left.clear();
        own_left.clear();
        let mut own_sums = own_sums.into_iter().peekable();
        for (sum, got_at) in got_sums {
            while let Some((_, own_at)) = own_sums.next_if(|(own, _)| *own < sum) {
                own_left.push(own_at);
            }
            match own_sums.next_if(|(own, _)| *own == sum) {
                Some((_, own_at)) => pairs.push((got_at, own_at)),
                None => got_left.push(got_at),
            }
        }
        own_left.extend(own_sums.map(|(_, own_at)| own_at));
    }
    Ok(Matched { pairs, unmatched: got_left })
}

/// Returns the measures of the parts at these positions, each with its position, in ascending order.
fn measured(
    parts: &[&[u8]],
    positions: &[usize],
    measure: Measure,
) -> Result<Vec<(u64, usize)>, CodecError> {
    let sums = positions.iter().map(|at| Ok((measure(parts[*at])?, *at)));
    let mut sums = sums.collect::<Result<Vec<_>, CodecError>>()?;
    sums.sort_unstable();
    Ok(sums)
}
