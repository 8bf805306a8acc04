//! The bytes that two Envoys exchange. Adjacent releases and other meshes depend on them, so a change needs new ALPN values.

/// The ALPN value with which a raw TCP client offers frames. Package resource has the same value, and explains the newline.
pub const RAW_OFFER: &[u8] = b"portolan-frames\n";
/// The ALPN value with which an HTTP client offers frames after an upgrade.
pub const UPGRADE_OFFER: &[u8] = b"portolan-upgrade";
/// The header of a 101 response that has the nonce, in hexadecimal.
pub const NONCE_HEADER: &[u8] = b"x-portolan-stream";

/// The length of a [`Nonce`].
pub const NONCE_SIZE: usize = 16;
/// Random bytes that mark where frames begin. No application learns them.
pub type Nonce = [u8; NONCE_SIZE];

/// Begins a greeting. It is not text, and begins no known protocol.
pub(crate) const MAGIC: [u8; 15] = *b"\xf7\x9c\x00portolan\x00\xe1\x5b\x01";
/// The length of a greeting: [`MAGIC`], a [`Greeting`], and a nonce.
pub const GREETING_SIZE: usize = MAGIC.len() + 1 + NONCE_SIZE;

/// A server's response to [`RAW_OFFER`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Greeting {
    /// Both sides use frames.
    Frames = 1,
    /// The server's Envoy parses the stream as HTTP, so the client stays plain. The responses come in data frames only to make
    /// room for `Frame::Upgrade`, `Frame::Unsized` and `Frame::Answered`.
    Http = 2,
}

impl Greeting {
    /// Returns the server's first bytes.
    pub fn encode(self, nonce: Nonce) -> [u8; GREETING_SIZE] {
        let mut out = [0; GREETING_SIZE];
        out.iter_mut().zip(MAGIC.into_iter().chain([self as u8]).chain(nonce)).for_each(|(to, from)| *to = from);
        out
    }
}

/// Returns the value of [`NONCE_HEADER`].
pub fn format_nonce(nonce: Nonce) -> [u8; 2 * NONCE_SIZE] {
    let mut out = [0; 2 * NONCE_SIZE];
    let digits = nonce.into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
    out.iter_mut().zip(digits).for_each(|(to, digit)| *to = digit + if digit < 10 { b'0' } else { b'a' - 10 });
    out
}

/// Reverses [`format_nonce`].
pub fn parse_nonce(text: &[u8]) -> Option<Nonce> {
    let text = str::from_utf8(text).ok().filter(|text| text.len() == 2 * NONCE_SIZE)?;
    u128::from_str_radix(text, 16).ok().map(u128::to_be_bytes)
}

/// The length of a frame's header: a type, and a big-endian length of three bytes.
pub const HEADER_SIZE: usize = 4;
/// The largest length in a header.
pub const MAX_DATA: usize = (1 << 24) - 1;

/// A frame's header.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Frame {
    /// This many of the application's bytes follow, at least one and at most [`MAX_DATA`].
    Data(usize),
    /// The application has sent a FIN.
    End,
    /// The application's socket has failed, and its last data has been read.
    Reset,
    /// The server's side has sent and received `End`. Both sides have all data, so the connection can close.
    Done,
    /// After `Greeting::Http`: a 101 response follows, and the stream continues as an upgraded connection.
    Upgrade,
    /// After `Greeting::Http`: the last response follows. It has no length, so it is complete only with `End`.
    Unsized,
    /// After `Greeting::Http`: no request among this many bytes of the client still awaits a part of its response. The count wraps
    /// after [`MAX_DATA`].
    Answered(usize),
}

impl Frame {
    /// Returns the header's bytes.
    pub fn encode(self) -> [u8; HEADER_SIZE] {
        let (kind, length) = match self {
            Frame::Data(length) => (1, length),
            Frame::End => (2, 0),
            Frame::Reset => (3, 0),
            Frame::Done => (4, 0),
            Frame::Upgrade => (5, 0),
            Frame::Unsized => (6, 0),
            Frame::Answered(count) => (7, count),
        };
        let [.., high, middle, low] = length.to_be_bytes();
        [kind, high, middle, low]
    }

    /// Reverses `encode`. An invalid header counts as `Reset`.
    pub(crate) fn decode([kind, high, middle, low]: [u8; HEADER_SIZE]) -> Frame {
        match (kind, u32::from_be_bytes([0, high, middle, low])) {
            (1, length @ 1..) => Frame::Data(length as usize),
            (2, 0) => Frame::End,
            (4, 0) => Frame::Done,
            (5, 0) => Frame::Upgrade,
            (6, 0) => Frame::Unsized,
            (7, count) => Frame::Answered(count as usize),
            _ => Frame::Reset,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Other releases depend on these bytes.
    #[test]
    fn encoding_is_stable() {
        let frames = [Frame::Data(0x010203), Frame::End, Frame::Reset, Frame::Done, Frame::Upgrade, Frame::Unsized];
        assert_eq!(frames.map(Frame::encode), [[1, 1, 2, 3], [2, 0, 0, 0], [3, 0, 0, 0], [4, 0, 0, 0], [5, 0, 0, 0], [6, 0, 0, 0]]);
        assert_eq!(frames.map(Frame::encode).map(Frame::decode), frames);
        assert_eq!(Frame::Answered(0x0501_0203).encode(), [7, 1, 2, 3]);
        assert_eq!(Frame::decode([7, 1, 2, 3]), Frame::Answered(0x010203));
        assert_eq!(&Greeting::Frames.encode(*b"0123456789abcdef"), b"\xf7\x9c\x00portolan\x00\xe1\x5b\x01\x010123456789abcdef");
    }

    #[test]
    fn invalid_header_is_reset() {
        for header in [[0, 0, 0, 0], [1, 0, 0, 0], [2, 0, 0, 1], [4, 1, 0, 0], [8, 0, 0, 0]] {
            assert_eq!(Frame::decode(header), Frame::Reset, "{header:?}");
        }
    }

    #[test]
    fn nonce_survives_its_header() {
        let nonce = 0x0001_0a9f_f0ff_1234_5678_9abc_def0_0f10_u128.to_be_bytes();
        assert_eq!(&format_nonce(nonce), b"00010a9ff0ff123456789abcdef00f10");
        assert_eq!(parse_nonce(&format_nonce(nonce)), Some(nonce));
        for text in [&b""[..], b"1", &[b'g'; 32], &[0xff; 32], &[b'0'; 33]] {
            assert_eq!(parse_nonce(text), None);
        }
    }
}
