//! Listeners for device protocols on UDP. They run on the data thread and call the shard directly.
//!
//! A protocol is a [`Feature`] that implements [`Feature::protocol`], with a line in `assembly/features.rs`.

pub mod coap;
mod host;
pub mod lwm2m;
pub mod mqtt_sn;
pub mod psk_file;
mod served;

use std::io;
use std::net::UdpSocket;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use outpost_gateway::{Protocol, Stats};
use serde_json::{Map, Value, json};

use crate::config::Listener;
use crate::feature::{Feature, Features};
use crate::mqtt::listen::Listening;
use psk_file::PskFile;

pub(crate) use served::Gateways;

/// Socket buffers asked of the system, for fleets that send at the same moment. `net.core.rmem_max` may grant less.
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

/// The parts of a gateway listener that outlive the data thread.
#[derive(Debug)]
pub struct Gateway {
    pub protocols: Protocols,
    pub psk_file: Option<Arc<PskFile>>,
    pub stats: Arc<Stats>,
}

/// The features, which are built after the listeners. Weak, because features keep the store open.
#[derive(Debug, Clone, Default)]
pub struct Protocols(Arc<OnceLock<WeakFeatures>>);

type WeakFeatures = Weak<[Arc<dyn Feature>]>;

impl Protocols {
    pub fn set(&self, features: &Features) {
        self.0.get_or_init(|| Arc::downgrade(features));
    }

    fn start(&self, listener: &Listener) -> Option<Box<dyn Protocol>> {
        self.0.get()?.upgrade()?.iter().find_map(|feature| feature.protocol(listener))
    }
}

/// The figures for `/metrics` and `/api/v1/stats`.
pub fn stats(listeners: &[Arc<Listening>]) -> Value {
    let by_listener = |value: &dyn Fn(&Stats) -> Value| {
        let entry = |one: &Arc<Listening>| {
            Some((one.config.name.clone(), value(&one.gateway.as_ref()?.stats)))
        };
        json!({ "by_listener": listeners.iter().filter_map(entry).collect::<Map<_, _>>() })
    };
    let load = |count: &AtomicU64| Value::from(count.load(Ordering::Relaxed));
    json!({
        "datagrams_received_total": by_listener(&|stats| load(&stats.received)),
        "datagrams_sent_total": by_listener(&|stats| load(&stats.sent)),
        "dtls_handshakes": by_listener(&|stats| load(&stats.handshakes)),
        "dtls_associations": by_listener(&|stats| load(&stats.associations)),
        "dropped_total": by_listener(&|stats| json!({ "by_reason": stats.dropped() })),
    })
}

fn prepare(socket: &UdpSocket) -> io::Result<()> {
    let options = socket2::SockRef::from(socket);
    // Smaller buffers work too.
    let _ = options.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = options.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    socket.set_nonblocking(true)
}
