//! The inbound listener filter, which tells a connection's link what its client has offered.

use portolan_frames::wire::{RAW_OFFER, UPGRADE_OFFER};

use crate::abi::envoy::{ListenerFilter, NetworkFilter};
use crate::abi::tcp::Descriptor;

/// The filter state with an offer: the descriptor for `Raw`, and one byte for `Upgrade`.
const STATE_KEY: &[u8] = b"portolan.offer";

/// When a client can use frames.
#[derive(Clone, Copy)]
pub enum Offer {
    /// From the start. The descriptor is the client's connection.
    Raw(Descriptor),
    /// After a 101 response.
    Upgrade,
}

/// Stores the offer of a client whose first TLS message Envoy has inspected.
pub fn record(envoy: ListenerFilter) {
    let offer = envoy.find_protocol(|protocol| match protocol {
        RAW_OFFER => Some(Offer::Raw(envoy.get_descriptor())),
        UPGRADE_OFFER => Some(Offer::Upgrade),
        _ => None,
    });
    match offer {
        Some(Offer::Raw(hop)) => {
            // If this Envoy exits between the handshake and the greeting, the client must not take it for a server
            // without frames that has sent an empty response.
            hop.set_reset_on_close(true);
            envoy.set_state(STATE_KEY, &hop.0.to_ne_bytes());
        }
        Some(Offer::Upgrade) => envoy.set_state(STATE_KEY, &[0]),
        None => {}
    }
}

/// Returns what `record` has stored.
pub fn find(envoy: NetworkFilter) -> Option<Offer> {
    let state = envoy.get_state(STATE_KEY)?;
    Some(state.as_slice().try_into().map_or(Offer::Upgrade, |bytes| Offer::Raw(Descriptor(i32::from_ne_bytes(bytes)))))
}
