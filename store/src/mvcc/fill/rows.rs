//! Rows of a column family that are put in order together.

/// Takes rows in any order.
#[derive(Default)]
pub(super) struct Rows {
    data: Vec<u8>,
    /// Where each key begins, where it ends, and where its value does.
    places: Vec<(usize, usize, usize)>,
    /// No row was added since the last sort.
    in_order: bool,
}

impl Rows {
    /// Makes room for about so many bytes at once: grown piece by piece, they would be copied again and again.
    pub(super) fn expect(&mut self, bytes: usize) {
        self.data.reserve(bytes);
    }

    /// Adds a row, whose key and value `put` appends; it answers where the key ends.
    pub(super) fn add(&mut self, put: impl FnOnce(&mut Vec<u8>) -> usize) {
        let start = self.data.len();
        let key_end = put(&mut self.data);
        self.places.push((start, key_end, self.data.len()));
        self.in_order = false;
    }

    /// Forgets all rows, and keeps their memory.
    pub(super) fn clear(&mut self) {
        self.data.clear();
        self.places.clear();
    }

    /// Bytes held.
    pub(super) fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Sorts by key.
    pub(super) fn sort(&mut self) {
        if std::mem::replace(&mut self.in_order, true) {
            return;
        }
        let data = &self.data;
        self.places.sort_by(|a, b| data[a.0..a.1].cmp(&data[b.0..b.1]));
    }

    /// The rows in the order of their keys; of one that came twice the later.
    pub(super) fn sorted(&mut self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.sort();
        let data = &self.data;
        let key = |place: &(usize, usize, usize)| &data[place.0..place.1];
        let next = self.places.iter().skip(1).map(Some).chain([None]);
        let latest = self.places.iter().zip(next);
        latest
            .filter(move |(place, next)| next.is_none_or(|next| key(next) != key(place)))
            .map(move |(place, _)| (key(place), &data[place.1..place.2]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_in_order_and_the_later_of_two_counts() {
        let mut rows = Rows::default();
        for (key, value) in [("b", "1"), ("a", "2"), ("c", "3"), ("b", "4"), ("ab", ""), ("b", "5")] {
            rows.add(|out| {
                out.extend_from_slice(key.as_bytes());
                let end = out.len();
                out.extend_from_slice(value.as_bytes());
                end
            });
            if key == "c" {
                rows.sort();
            }
        }
        let expected: [(&[u8], &[u8]); 4] = [(b"a", b"2"), (b"ab", b""), (b"b", b"5"), (b"c", b"3")];
        assert_eq!(rows.sorted().collect::<Vec<_>>(), expected);
    }
}
