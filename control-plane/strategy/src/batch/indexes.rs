//! Lists of completion indexes: `1,3-5,7`.

use std::ops::RangeInclusive;

/// Why a list of indexes is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum IndexError<'a> {
    #[error(
        "the fragment {0:?} violates the requirement that an index interval can have at most two parts separated by '-'"
    )]
    TooManyParts(&'a str),
    #[error("cannot convert string to integer for index: {0:?}")]
    NoNumber(&'a str),
    #[error("too large index: {0:?}")]
    TooLarge(&'a str),
    #[error("non-increasing order, previous: {0}, current: {1}")]
    Unordered(i64, i64),
}

fn interval(text: &str, completions: i32) -> Result<RangeInclusive<i64>, IndexError<'_>> {
    let index = |text| match str::parse::<i64>(text) {
        Ok(index) if index < completions.into() => Ok(index),
        Ok(_) => Err(IndexError::TooLarge(text)),
        Err(_) => Err(IndexError::NoNumber(text)),
    };
    match text.split_once('-') {
        None => index(text).map(|only| only..=only),
        Some((_, last)) if last.contains('-') => Err(IndexError::TooManyParts(text)),
        Some((first, last)) => match (index(first)?, index(last)?) {
            (first, last) if first < last => Ok(first..=last),
            (first, last) => Err(IndexError::Unordered(first, last)),
        },
    }
}

/// The number of indexes in a list, which must increase and be below `completions`.
pub(super) fn count_indexes(list: &str, completions: i32) -> Result<i64, IndexError<'_>> {
    let (mut count, mut previous) = (0, -1);
    for text in list.split(',').filter(|_| !list.is_empty()) {
        let (first, last) = interval(text, completions)?.into_inner();
        if first <= previous {
            return Err(IndexError::Unordered(previous, first));
        }
        (count, previous) = (count + last - first + 1, last);
    }
    Ok(count)
}

/// The first index that two lists share. Invalid intervals are skipped.
pub(super) fn first_common_index(lists: [&str; 2], completions: i32) -> Option<i64> {
    let [mut left, mut right] =
        lists.map(|list| list.split(',').filter_map(move |text| interval(text, completions).ok()).peekable());
    loop {
        let (one, other) = (left.peek()?, right.peek()?);
        let first = *one.start().max(other.start());
        if one.contains(&first) && other.contains(&first) {
            return Some(first);
        }
        if one.start() <= other.start() {
            left.next()
        } else {
            right.next()
        };
    }
}
