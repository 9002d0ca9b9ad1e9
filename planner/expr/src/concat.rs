//! `||` on string views. Results that fit into a view are joined in registers.

use arrow::array::{Array, StringViewArray, make_view};
use arrow::buffer::{Buffer, NullBuffer};

/// Longest text that is inlined in its view.
const INLINE: u32 = 12;

/// Joins the texts of each row; null if either is. `None` if the lengths differ or the result exceeds 2 GiB.
#[allow(
    unsafe_code,
    reason = "the safe constructor validates each text again, which takes longer than joining"
)]
pub(crate) fn concat_views(left: &StringViewArray, right: &StringViewArray) -> Option<StringViewArray> {
    if left.len() != right.len() {
        return None;
    }
    let nulls = NullBuffer::union(left.nulls(), right.nulls());
    let mut bytes = Vec::new();
    let join = |(row, (&first, &second)): (usize, (&u128, &u128))| {
        let len = (first as u32).saturating_add(second as u32);
        if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return 0;
        }
        if len <= INLINE {
            return (first >> 32 | (second >> 32) << (8 * first as u32)) << 32 | u128::from(len);
        }
        let start = bytes.len();
        bytes.extend_from_slice(left.value(row).as_bytes());
        bytes.extend_from_slice(right.value(row).as_bytes());
        make_view(&bytes[start..], 0, start as u32)
    };
    let views: Vec<u128> = left.views().iter().zip(right.views().iter()).enumerate().map(join).collect();
    i32::try_from(bytes.len()).ok()?;
    let buffers = if bytes.is_empty() { vec![] } else { vec![Buffer::from_vec(bytes)] };
    // SAFETY: two valid texts join to a valid one. Inlined texts are padded with zeros, and so is their union. Any other
    // view names bytes of the only buffer, whose offsets fit into 31 bits. There is a view for each row of `nulls`.
    Some(unsafe { StringViewArray::new_unchecked(views.into(), buffers, nulls) })
}

#[cfg(test)]
mod tests {
    use proptest::option::of;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn joined_views_are_valid_and_hold_both_texts(
            rows in prop::collection::vec((of("[a\\x00é€]{0,14}"), of("[b\\x00ß]{0,14}")), 1..200),
        ) {
            let (left, right): (Vec<_>, Vec<_>) = rows.iter().cloned().unzip();
            let [left, right] = [left, right].map(|texts| StringViewArray::from(texts).slice(1, rows.len() - 1));
            let joined = concat_views(&left, &right).unwrap();
            joined.to_data().validate_full().unwrap();
            let expected: StringViewArray = rows.into_iter().skip(1).map(|(a, b)| Some(a? + &b?)).collect();
            prop_assert_eq!(joined, expected);
        }
    }

    #[test]
    fn arrays_of_different_lengths_are_refused() {
        assert_eq!(concat_views(&vec!["a"].into(), &vec!["a", "b"].into()), None);
    }
}
