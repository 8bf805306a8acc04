//! Request lines, status lines and header values.

use alloc::vec::Vec;

use portolan_frames::opening::is_token;

/// Returns the one value of a header that Envoy has joined from several equal ones.
pub fn find_repeated(joined: &[u8]) -> Option<&[u8]> {
    let commas = joined.iter().enumerate().filter(|(at, byte)| **byte == b',' && *at > 0).map(|(at, _)| at);
    let mut lengths = commas.filter(|length| (joined.len() + 1).is_multiple_of(length + 1));
    joined.get(..lengths.find(|length| joined.get(length + 1..).is_some_and(|rest| joined.starts_with(rest)))?)
}

/// Reports whether a Content-Type has its status in trailers, which gRPC-Web does not.
pub fn is_grpc(content_type: &[u8]) -> bool {
    matches!(content_type.strip_prefix(b"application/grpc"), Some([] | [b'+' | b';', ..]))
}

/// Splits the beginning of a successful or failed HTTP/1.1 response after its status line.
pub fn split_final_status(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    if !matches!(bytes.strip_prefix(b"HTTP/1."), Some([_, b' ', b'2'..=b'5', ..])) {
        return None;
    }
    bytes.split_at_checked(bytes.iter().position(|byte| *byte == b'\n')? + 1)
}

/// The position in a request line. Envoy refuses a target with bytes above 127, which curl sends and most servers accept.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Line {
    #[default]
    Start,
    Method,
    Target,
    /// After the target, or in something else than a request line.
    Past,
}

impl Line {
    /// Advances over the next bytes of a request. If they have a part of the target that needs percent-encoding, it returns
    /// how many of the first bytes to replace, and with what.
    pub fn escape<'a>(&mut self, bytes: impl Iterator<Item = &'a u8> + Clone) -> Option<(usize, Vec<u8>)> {
        let (mut count, mut is_needed) = (0, false);
        for byte in bytes.clone() {
            *self = self.advance(*byte);
            if *self == Line::Past {
                break;
            }
            (count, is_needed) = (count + 1, is_needed || !byte.is_ascii());
        }
        is_needed.then(|| (count, bytes.take(count).flat_map(|byte| encode_byte(*byte)).collect()))
    }

    fn advance(self, byte: u8) -> Line {
        match (self, byte) {
            (Line::Start, b'\r' | b'\n') => Line::Start,
            (Line::Start | Line::Method, _) if is_token(byte) => Line::Method,
            (Line::Method, b' ') | (Line::Target, b'!'..) => Line::Target,
            _ => Line::Past,
        }
    }
}

fn encode_byte(byte: u8) -> impl Iterator<Item = u8> {
    let digit = |value: u8| value + if value < 10 { b'0' } else { b'A' - 10 };
    if byte.is_ascii() { [byte, 0, 0].into_iter().take(1) } else { [b'%', digit(byte >> 4), digit(byte & 15)].into_iter().take(3) }
}

/// Reports whether a connection begins with an HTTP/1 request line whose target [`Line::escape`] changes.
pub fn begins_unescaped_request(bytes: &[u8]) -> bool {
    let rest = Line::Start.escape(bytes.iter()).and_then(|(count, _)| bytes.get(count..));
    matches!(rest.and_then(|rest| rest.strip_prefix(b" HTTP/1.")), Some([b'0' | b'1', b'\r' | b'\n', ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_values_become_one() {
        let find = |joined: &'static str| find_repeated(joined.as_bytes()).map(|value| str::from_utf8(value).unwrap_or_default());
        assert_eq!(["a/b,a/b", "a,a,a", "m; b=\"x,y\",m; b=\"x,y\""].map(find), [Some("a/b"), Some("a"), Some("m; b=\"x,y\"")]);
        assert_eq!(["", "a", "a,b", "a,a,b", "a,aa", "aa,a", "a,", ",", "a, a"].map(find), [None; 9]);
    }

    #[test]
    fn grpc_web_is_not_grpc() {
        let types = ["application/grpc", "application/grpc+proto", "application/grpc-web", "application/json"];
        assert_eq!(types.map(|name| is_grpc(name.as_bytes())), [true, true, false, false]);
    }

    #[test]
    fn only_a_whole_final_status_is_split() {
        assert_eq!(split_final_status(b"HTTP/1.1 200 OK\r\nA: b"), Some((&b"HTTP/1.1 200 OK\r\n"[..], &b"A: b"[..])));
        for bytes in [&b"HTTP/1.1 100 Continue\r\n"[..], b"HTTP/1.1 101 Upgrade\r\n", b"HTTP/1.1 200 O", b"SSH-2.0\n"] {
            assert_eq!(split_final_status(bytes), None);
        }
    }

    #[test]
    fn only_the_target_is_escaped() {
        let escape = |text: &str| Line::Start.escape(text.as_bytes().iter());
        assert_eq!(escape("\r\nGET /?q=ü%20 HTTP/1.1\r\nA: ü\r\n"), Some((15, b"\r\nGET /?q=%C3%BC%20".to_vec())));
        for text in ["GET / HTTP/1.1\r\nA: ü\r\n", "GÜT /ü HTTP/1.1\r\n", "GET /a ü HTTP/1.1\r\n", "{\"a\": \"ü\"}", "GET /\r\nü"] {
            assert_eq!(escape(text), None, "{text}");
        }
    }

    #[test]
    fn other_protocols_are_no_requests() {
        let texts = ["GET /ü HTTP/1.1\r\n", "GET /ü HTTP/1.0\n", "GET /u HTTP/1.1\r\n", "GET ü\r\n", "PLAY /ü RTSP/1.0\r\n"];
        assert_eq!(texts.map(|text| begins_unescaped_request(text.as_bytes())), [true, true, false, false, false]);
    }
}
