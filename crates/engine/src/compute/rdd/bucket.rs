//! A bucket of records in a shuffle. It consists of fixed-size pieces, so that it grows without copying and the
//! allocator can reuse its memory.

/// Maximum number of records per piece.
const PIECE: usize = 1024;

/// Initial capacity, allocated with the first record.
const FIRST: usize = 16;

/// Records in insertion order.
pub(crate) struct Bucket<T> {
    full: Vec<Vec<T>>,
    last: Vec<T>,
}

impl<T> Bucket<T> {
    pub(crate) fn new() -> Self {
        Bucket { full: Vec::new(), last: Vec::new() }
    }

    #[inline]
    pub(crate) fn push(&mut self, record: T) {
        if self.last.len() == self.last.capacity().min(PIECE) {
            self.make_room();
        }
        self.last.push(record);
    }

    #[cold]
    fn make_room(&mut self) {
        match self.last.len() {
            0 => self.last.reserve_exact(FIRST),
            length if length < PIECE => self.last.reserve_exact(length.min(PIECE - length)),
            _ => self.full.push(std::mem::replace(&mut self.last, Vec::with_capacity(PIECE))),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.full.len() * PIECE + self.last.len()
    }

    pub(crate) fn total(buckets: &[Self]) -> usize {
        let mut total = 0;
        for bucket in buckets {
            total += bucket.len();
        }
        total
    }

    pub(crate) fn get(&self, position: usize) -> &T {
        &self.full.get(position / PIECE).unwrap_or(&self.last)[position % PIECE]
    }

    /// Returns the records in order, piece by piece.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &[T]> {
        self.full.iter().chain(std::iter::once(&self.last)).map(Vec::as_slice)
    }

    /// Returns the pieces of several buckets, in order.
    pub(crate) fn all_pieces(buckets: Vec<Self>) -> Vec<Vec<T>> {
        let mut pieces = Vec::with_capacity(buckets.len());
        for Bucket { mut full, last } in buckets {
            pieces.append(&mut full);
            pieces.push(last);
        }
        pieces
    }

    /// Like [`pieces`](Bucket::pieces), but frees each piece as soon as it is read.
    pub(crate) fn into_pieces(self) -> Pieces<T> {
        self.full.into_iter().chain(std::iter::once(self.last))
    }
}

type Pieces<T> = std::iter::Chain<std::vec::IntoIter<Vec<T>>, std::iter::Once<Vec<T>>>;

impl<T> IntoIterator for Bucket<T> {
    type Item = T;
    type IntoIter = std::iter::Flatten<Pieces<T>>;

    fn into_iter(self) -> Self::IntoIter {
        self.into_pieces().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_come_out_in_order_whatever_their_number() {
        for count in [0, 1, 16, 17, 1023, 1024, 1025, 5000] {
            let mut bucket = Bucket::new();
            (0..count).for_each(|n| bucket.push(n));
            assert_eq!(bucket.len(), count);
            assert!(bucket.pieces().flatten().copied().eq(0..count));
            assert!(bucket.into_iter().eq(0..count), "{count}");
        }
    }
}
