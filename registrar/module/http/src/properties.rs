//! Properties of the parsers that hold for any input. A violation panics.

#![allow(clippy::indexing_slicing)]

use crate::http2::{DATA, END_STREAM, EndMover, HEADER_SIZE, Header, SETTINGS, encode_empty_trailers, find_stream_limit, list_frames};
use crate::text::{Line, begins_unescaped_request, find_repeated, split_final_status};

/// Checks all properties. The first byte decides how the others are split into reads.
pub fn check(input: &[u8]) {
    let Some((first, bytes)) = input.split_first() else { return };
    let size = usize::from(*first) + 1;
    check_moved_ends(bytes, size);
    check_escape(bytes, size);
    check_escape(&[b"GET /", bytes].concat(), size);
    check_values(bytes);
}

/// Compares the streaming parser with one that has whole frames.
fn check_moved_ends(bytes: &[u8], size: usize) {
    let mut input = Header { length: 0, kind: SETTINGS, flags: 0, stream: 0 }.encode().to_vec();
    let (mut wanted, mut rest) = (input.clone(), bytes);
    while let [length, kind, flags, stream, after @ ..] = rest {
        let (payload, after) = after.split_at(usize::from(length % 32).min(after.len()));
        let header = Header { length: payload.len(), kind: kind % 4, flags: *flags, stream: u32::from(*stream) << 8 | 1 };
        input.extend([&header.encode(), payload].concat());
        if header.kind == DATA && header.flags & END_STREAM != 0 {
            let data = Header { flags: header.flags - END_STREAM, ..header };
            wanted.extend([&data.encode(), payload, &encode_empty_trailers(header.stream)].concat());
        } else {
            wanted.extend([&header.encode(), payload].concat());
        }
        rest = after;
    }
    assert_eq!(move_ends(input, size), wanted);
    let slices = wanted.chunks(size).collect::<Vec<_>>();
    assert_eq!(list_frames(&slices).map(|frame| HEADER_SIZE + frame.length).sum::<usize>(), wanted.len());
    assert_eq!(move_ends(bytes.to_vec(), size), move_ends(bytes.to_vec(), usize::MAX));
    assert!(list_frames(&[bytes]).map(|frame| HEADER_SIZE + frame.length).sum::<usize>() <= bytes.len());
}

fn move_ends(mut input: Vec<u8>, size: usize) -> Vec<u8> {
    let (mut mover, mut out) = (EndMover::default(), Vec::new());
    input.chunks_mut(size).for_each(|read| mover.pass(read, true, |bytes| out.extend(bytes)));
    out
}

/// Escaping does not depend on the reads, and changes nothing after the first line.
fn check_escape(bytes: &[u8], size: usize) {
    let escaped = escape(bytes, size);
    assert_eq!(escaped, escape(bytes, usize::MAX));
    assert_eq!(escaped, escape(&escaped, size));
    assert!(!begins_unescaped_request(&escaped));
    let start = bytes.iter().take_while(|byte| b"\r\n".contains(byte)).count();
    let end = start + bytes[start..].iter().take_while(|byte| **byte != b'\n').count();
    assert!(escaped.ends_with(&bytes[end..]));
}

fn escape(bytes: &[u8], size: usize) -> Vec<u8> {
    let mut line = Line::Start;
    let escape_read = |read: &[u8]| {
        let (count, escaped) = line.escape(read.iter()).unwrap_or_default();
        [&escaped, &read[count..]].concat()
    };
    bytes.chunks(size).flat_map(escape_read).collect()
}

fn check_values(bytes: &[u8]) {
    if let Some(value) = find_repeated(bytes) {
        assert_eq!(vec![value; (bytes.len() + 1) / (value.len() + 1)].join(&b','), bytes);
    }
    assert!(bytes.is_empty() || find_repeated(&[bytes, bytes].join(&b',')).is_some());
    assert!(find_stream_limit(bytes).is_none() || list_frames(&[bytes]).next().is_some_and(|frame| frame.kind == SETTINGS));
    if let Some((status, rest)) = split_final_status(bytes) {
        assert!(status.ends_with(b"\n") && [status, rest].concat() == bytes);
    }
}

#[test]
fn properties_hold_for_seeded_inputs() {
    let mut state = 1_u64;
    let mut draw = |limit: usize| {
        state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (state >> 33) as usize % limit
    };
    const BYTES: &[u8] = b"\0\0\0\x01\x04\x05a,,/ \r\n\xc3\xbc";
    for _ in 0..20_000 {
        check(&(0..draw(80)).map(|_| BYTES[draw(BYTES.len())]).collect::<Vec<_>>());
    }
}
