//! Reading across the slices of Envoy's buffer.

/// A position in a list of slices.
#[derive(Clone, Copy)]
pub struct Cursor<'a> {
    current: &'a [u8],
    rest: &'a [&'a [u8]],
    /// The number of bytes before the position.
    pub position: usize,
}

impl<'a> Cursor<'a> {
    pub fn new(slices: &'a [&'a [u8]]) -> Self {
        Cursor { current: &[], rest: slices, position: 0 }
    }

    pub fn is_empty(mut self) -> bool {
        self.take(1).is_empty()
    }

    /// Returns at most `limit` contiguous bytes. The result is empty only at the end, or if `limit` is 0.
    pub fn take(&mut self, limit: usize) -> &'a [u8] {
        while self.current.is_empty()
            && let Some((first, rest)) = self.rest.split_first()
        {
            (self.current, self.rest) = (first, rest);
        }
        let (taken, left) = self.current.split_at_checked(limit).unwrap_or((self.current, &[]));
        self.current = left;
        self.position += taken.len();
        taken
    }

    /// Advances by `count` bytes, and reports whether there were so many.
    pub fn skip(&mut self, mut count: usize) -> bool {
        while let length @ 1.. = self.take(count).len() {
            count -= length;
        }
        count == 0
    }

    /// Returns the next `N` bytes, or stays in place if there are fewer.
    pub fn take_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (mut ahead, mut out) = (*self, [0; N]);
        for byte in &mut out {
            *byte = *ahead.take(1).first()?;
        }
        *self = ahead;
        Some(out)
    }

    /// Returns the number of bytes before the first place at which `marker` begins, or might begin if more bytes arrive. It
    /// looks at most `limit` bytes ahead.
    pub fn measure_until(mut self, marker: &[u8], limit: usize) -> usize {
        for count in 0..limit {
            let mut ahead = self;
            if marker.iter().all(|wanted| ahead.take(1).first().is_none_or(|byte| byte == wanted)) {
                return count;
            }
            self.take(1);
        }
        limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_across_slices() {
        let mut cursor = Cursor::new(&[b"a", b"", b"bc", b"d"]);
        assert_eq!(cursor.take_array(), Some(*b"ab"));
        assert_eq!(cursor.take_array::<3>(), None);
        assert_eq!((cursor.take(9), cursor.take(9), cursor.position), (&b"c"[..], &b"d"[..], 4));
        assert!(cursor.is_empty());
    }

    #[test]
    fn stops_before_whole_and_partial_markers() {
        let measure = |slices, limit| Cursor::new(slices).measure_until(b"aab", limit);
        assert_eq!(measure(&[b"xa", b"aa", b"by"], 99), 2);
        assert_eq!(measure(&[b"abxa", b"a"], 99), 3);
        assert_eq!(measure(&[b"abab"], 99), 4);
        assert_eq!(measure(&[b"xxxaab"], 2), 2);
    }
}
