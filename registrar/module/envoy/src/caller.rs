//! Finds the name of a connection's client, for statistics. A certificate has only a ServiceAccount, which workloads can share.
//! Package podnames writes the files.

use alloc::vec::Vec;
use core::ffi::CStr;
use core::fmt::{self, Write};
use core::net::IpAddr;

use crate::abi::envoy::ListenerFilter;
use crate::abi::file::read_start;

/// The filter state that package resource puts into the tag of inbound calls.
const STATE_KEY: &[u8] = b"portolan.caller_name";

/// Stores the client's name, if the files in `directory` have one.
pub fn record(envoy: ListenerFilter, directory: &[u8]) {
    if directory.is_empty() {
        return;
    }
    let Some(address) = envoy.get_descriptor().get_peer_address().map(|peer| peer.ip().to_canonical()) else { return };
    let path = append(directory, format_args!("/{:02x}\0", choose_file(address)));
    let Ok(path) = CStr::from_bytes_with_nul(&path) else { return };
    let prefix = append(b"", format_args!("{address} "));
    read_start(path, |content| {
        let mut lines = content.split_inclusive(|&byte| byte == b'\n');
        if let Some(name) = lines.find_map(|line| line.strip_prefix(prefix.as_slice())?.strip_suffix(b"\n")) {
            envoy.set_state(STATE_KEY, name);
        }
    });
}

/// Replaces `format!`, whose precompiled code needs a symbol for unwinding that Envoy lacks.
fn append(start: &[u8], text: fmt::Arguments) -> Vec<u8> {
    struct Bytes(Vec<u8>);
    impl Write for Bytes {
        fn write_str(&mut self, part: &str) -> fmt::Result {
            self.0.extend_from_slice(part.as_bytes());
            Ok(())
        }
    }
    let mut out = Bytes(start.to_vec());
    let _ = out.write_fmt(text); // write_str cannot fail
    out.0
}

fn choose_file(address: IpAddr) -> u8 {
    let [high, low] = match address {
        IpAddr::V4(address) => address.to_bits() as u16,
        IpAddr::V6(address) => address.to_bits() as u16,
    }
    .to_be_bytes();
    high ^ low
}
