//! MQTT 3.1, 3.1.1 and 5: packets, the codec, and the session state. No sockets, no clock.

pub mod alias;
pub mod codec;
pub mod error;
pub mod exercise;
pub mod growth;
mod outbound;
pub mod packet;
pub mod packet_id_range;
pub mod plain;
mod properties;
pub mod received;
mod sent_mark;
pub mod session;
mod session_limits;
pub mod window;
mod wire;

pub use codec::{Decoder, PACKET_BYTES_MAX, encode, encode_within};
pub use error::{DecodeError, PacketKind, TooLarge};
pub use properties::USER_PROPERTIES_MAX;
