//! The first bytes that a client sends to an HTTP port.

/// The first bytes of an HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Reports whether Envoy's HTTP inspector needs more than these bytes to tell HTTP from raw TCP. It waits for a whole line if
/// that begins like a method.
pub fn is_undecided(bytes: &[u8]) -> bool {
    if bytes.len() < PREFACE.len() && PREFACE.starts_with(bytes) {
        return true;
    }
    let mut rest = bytes.iter().skip_while(|byte| is_token(**byte));
    let has_method = bytes.first().is_some_and(|byte| is_token(*byte)) && rest.next().is_none_or(|byte| b" \t\x0b\x0c\r".contains(byte));
    has_method && !bytes.contains(&b'\n')
}

/// Reports whether RFC 9110 allows the byte in a method.
pub fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn possible_request_is_undecided() {
        for bytes in [&b"G"[..], b"hello", b"GET /\x00\xff", b"GET / HTTP/1.1\r", b"PRI * HTTP/2.0\r\n"] {
            assert!(is_undecided(bytes), "{bytes:?}");
        }
    }

    #[test]
    fn whole_line_or_other_protocol_is_decided() {
        for bytes in [&b"GET / HTTP/1.1\r\n"[..], b"PING\n", PREFACE, b"PRI * HTTP/2.0\r\nx", b"\x16\x03\x01", b"{", b" GET", b"GET\x00"] {
            assert!(!is_undecided(bytes), "{bytes:?}");
        }
    }
}
