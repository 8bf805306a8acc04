//! HTTP/2 frames (RFC 9113).

use alloc::vec::Vec;

use portolan_frames::Cursor;

/// The first bytes by which Envoy recognizes an HTTP/2 client.
pub const PREFACE: &[u8] = b"PRI * HTTP/2";
/// The length of a [`Header`].
pub const HEADER_SIZE: usize = 9;

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;

pub const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The beginning of a frame.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Header {
    pub length: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
}

impl Header {
    fn decode([high, middle, low, kind, flags, stream @ ..]: [u8; HEADER_SIZE]) -> Header {
        Header { length: u32::from_be_bytes([0, high, middle, low]) as usize, kind, flags, stream: u32::from_be_bytes(stream) << 1 >> 1 }
    }

    pub(crate) fn encode(self) -> [u8; HEADER_SIZE] {
        let ([.., high, middle, low], [a, b, c, d]) = (self.length.to_be_bytes(), self.stream.to_be_bytes());
        [high, middle, low, self.kind, self.flags, a, b, c, d]
    }

    fn begin_trailers(stream: u32, length: usize) -> Header {
        Header { length, kind: HEADERS, flags: END_STREAM | END_HEADERS, stream }
    }
}

/// Returns the headers of the whole frames at the start of a buffer.
pub fn list_frames<'a>(buffer: &'a [&'a [u8]]) -> impl Iterator<Item = Header> {
    let mut cursor = Cursor::new(buffer);
    core::iter::from_fn(move || {
        let header = Header::decode(cursor.take_array()?);
        cursor.skip(header.length).then_some(header)
    })
}

/// Returns the limit on concurrent streams, if a server's first bytes set one.
pub fn find_stream_limit(bytes: &[u8]) -> Option<u32> {
    let (header, rest) = bytes.split_first_chunk()?;
    let header = Some(Header::decode(*header)).filter(|header| header.kind == SETTINGS)?;
    rest.get(..header.length)?.as_chunks().0.iter().rev().find_map(|setting: &[u8; 6]| match setting {
        [0, 3, value @ ..] => Some(u32::from_be_bytes(*value)),
        _ => None,
    })
}

/// Returns trailers without fields. Envoy writes those as an empty DATA frame, so no application sees them.
pub fn encode_empty_trailers(stream: u32) -> [u8; HEADER_SIZE] {
    Header::begin_trailers(stream, 0).encode()
}

/// Returns the frames that end a gRPC call with UNAVAILABLE.
pub fn encode_unavailable(stream: u32, is_request_open: bool) -> Vec<u8> {
    // These HPACK literals leave the table of Envoy's encoder valid.
    const FIELDS: &[u8] = b"\x00\x0bgrpc-status\x0214\x00\x0cgrpc-message\x25portolan: the server has disconnected";
    let mut out = [&Header::begin_trailers(stream, FIELDS.len()).encode(), FIELDS].concat();
    if is_request_open {
        out.extend(encode_refusal_of_rest(stream));
    }
    out
}

/// Returns the frames that end a complete response whose request is open. Neither form of the end needs room in the window.
pub fn encode_early_end(stream: u32, has_trailers: bool) -> Vec<u8> {
    let end = if has_trailers { Header::begin_trailers(stream, 0) } else { Header { length: 0, kind: DATA, flags: END_STREAM, stream } };
    end.encode().into_iter().chain(encode_refusal_of_rest(stream)).collect()
}

/// Returns the reset with which a server declines the rest of a request (RFC 9113, section 8.1).
fn encode_refusal_of_rest(stream: u32) -> impl Iterator<Item = u8> {
    const NO_ERROR: u32 = 0;
    encode_reset(stream, NO_ERROR)
}

/// Returns the reset of a request that was not processed, and that its client can send again (RFC 9113, section 8.7).
pub fn encode_refusal(stream: u32) -> Vec<u8> {
    const REFUSED_STREAM: u32 = 7;
    encode_reset(stream, REFUSED_STREAM).collect()
}

fn encode_reset(stream: u32, code: u32) -> impl Iterator<Item = u8> {
    Header { length: size_of::<u32>(), kind: RST_STREAM, flags: 0, stream }.encode().into_iter().chain(code.to_be_bytes())
}

/// Moves the ends of a server's responses from their last DATA frames to empty trailers. An HTTP filter can hold trailers back,
/// but it cannot separate data from its end.
#[derive(Clone, Copy, Default)]
pub struct EndMover {
    header: [u8; HEADER_SIZE],
    /// The number of bytes of `header` that have passed, and of the payload that have not.
    seen: usize,
    owed: usize,
    is_moving: bool,
    has_settings: bool,
    /// The first frame was not SETTINGS, so this is not HTTP/2.
    is_foreign: bool,
}

impl EndMover {
    /// Passes the next bytes of the connection to `emit`. Ends that begin in them move only if `is_needed`.
    pub fn pass(&mut self, mut bytes: &mut [u8], is_needed: bool, mut emit: impl FnMut(&[u8])) {
        while let Some(end) = self.find_moved_end(bytes, is_needed) {
            let Some((before, rest)) = core::mem::take(&mut bytes).split_at_mut_checked(end) else { return };
            emit(before);
            emit(&encode_empty_trailers(Header::decode(self.header).stream));
            bytes = rest;
        }
        if !bytes.is_empty() {
            emit(bytes);
        }
    }

    /// Returns the position after the next frame that has lost its END_STREAM flag.
    fn find_moved_end(&mut self, bytes: &mut [u8], is_needed: bool) -> Option<usize> {
        let mut position = 0;
        while !self.is_foreign {
            while self.seen < HEADER_SIZE {
                self.read_header_byte(bytes.get_mut(position)?, is_needed);
                position += 1;
            }
            let part = self.owed.min(bytes.len() - position);
            (position, self.owed) = (position + part, self.owed - part);
            if self.owed > 0 {
                break;
            }
            self.seen = 0;
            if core::mem::take(&mut self.is_moving) {
                return Some(position);
            }
        }
        None
    }

    fn read_header_byte(&mut self, byte: &mut u8, is_needed: bool) {
        const FLAGS: usize = 4;
        if let Some(slot) = self.header.get_mut(self.seen) {
            *slot = *byte;
        }
        let header = Header::decode(self.header);
        if self.seen == FLAGS && !self.has_settings {
            (self.has_settings, self.is_foreign) = (true, header.kind != SETTINGS);
        } else if self.seen == FLAGS && is_needed && header.kind == DATA && header.flags & END_STREAM != 0 {
            self.is_moving = true;
            *byte &= !END_STREAM;
        }
        (self.seen, self.owed) = (self.seen + 1, header.length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY_SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    const LAST_DATA: &[u8] = b"\0\0\x02\0\x01\0\0\0\x05ok";

    fn move_ends(input: &[&[u8]], is_needed: bool) -> Vec<u8> {
        let mut out = Vec::new();
        EndMover::default().pass(&mut input.concat(), is_needed, |bytes| out.extend(bytes));
        out
    }

    #[test]
    fn end_moves_to_trailers() {
        let moved = [EMPTY_SETTINGS, b"\0\0\x02\0\0\0\0\0\x05ok", b"\0\0\0\x01\x05\0\0\0\x05"].concat();
        assert_eq!(move_ends(&[EMPTY_SETTINGS, LAST_DATA], true), moved);
    }

    #[test]
    fn other_bytes_stay() {
        assert_eq!(move_ends(&[EMPTY_SETTINGS, LAST_DATA], false), [EMPTY_SETTINGS, LAST_DATA].concat());
        assert_eq!(move_ends(&[LAST_DATA, LAST_DATA], true), [LAST_DATA, LAST_DATA].concat());
    }

    #[test]
    fn only_whole_frames_are_listed() {
        let frames = list_frames(&[b"\0\0\x02\0\x01\x80", b"\0\0\x05o", b"k\0\0\x01\0\0\0\0\0\x07"]).collect::<Vec<_>>();
        assert_eq!(frames, [Header { length: 2, kind: DATA, flags: END_STREAM, stream: 5 }]);
    }

    #[test]
    fn stream_limit_comes_from_whole_settings() {
        let settings = b"\0\0\x0c\x04\0\0\0\0\0\0\x05\0\0\x40\0\0\x03\0\0\0\x04";
        assert_eq!([&settings[..], &settings[..20], EMPTY_SETTINGS, LAST_DATA].map(find_stream_limit), [Some(4), None, None, None]);
    }

    #[test]
    fn open_request_is_reset_after_the_status() {
        let list = |is_open| list_frames(&[&encode_unavailable(3, is_open)]).map(|frame| (frame.kind, frame.stream)).collect::<Vec<_>>();
        assert_eq!(list(false), [(HEADERS, 3)]);
        assert_eq!(list(true), [(HEADERS, 3), (RST_STREAM, 3)]);
    }
}
