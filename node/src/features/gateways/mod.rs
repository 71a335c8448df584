//! Listeners for device protocols on UDP. They run on the data thread and call the shard directly.
//!
//! A protocol is a `ProtocolSource`, which `assembly/features.rs` adds to the `Doors`.

pub mod coap;
mod host;
pub mod lwm2m;
pub mod mqtt_sn;
mod psk_file;
mod served;

use std::collections::BTreeMap;
use std::io;
use std::net::UdpSocket;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use outpost_gateway::{Protocol, Stats};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::config::Listener;
use crate::mqtt::data_thread::DataThread;
use crate::mqtt::gateway::{Gateway, Gateways, Served};
use crate::mqtt::io_worker::IoWorker;
use crate::mqtt::io_worker::reactor::ThreadWaker;
use crate::mqtt::listen::Listening;
use psk_file::PskFile;
use served::ServedDoor;

/// Socket buffers asked of the system, for fleets that send at the same moment. `net.core.rmem_max` may grant less.
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

/// A feature that serves a device protocol.
pub(crate) trait ProtocolSource: Send + Sync + 'static {
    /// The protocol for a listener with the feature's transport. Called on the data thread, and again after a panic.
    fn protocol(&self, listener: &Listener) -> Option<Box<dyn Protocol>>;
}

/// The gateway listeners of a node. They open before the protocols are added.
#[derive(Debug, Default)]
pub(crate) struct Doors {
    protocols: Protocols,
    /// By listener.
    stats: Mutex<BTreeMap<String, Arc<Stats>>>,
}

/// The parts of a gateway listener that outlive the data thread.
#[derive(Debug)]
struct Door {
    protocols: Protocols,
    psk_file: Option<Arc<PskFile>>,
    stats: Arc<Stats>,
}

/// Weak, because features keep the store open.
#[derive(Debug, Clone, Default)]
struct Protocols(Arc<Mutex<Vec<Weak<dyn ProtocolSource>>>>);

impl Doors {
    /// Returns the feature, which serves for as long as it exists.
    pub fn add<F: ProtocolSource>(&self, feature: F) -> Arc<F> {
        let feature = Arc::new(feature);
        self.protocols.0.lock().push(Arc::<F>::downgrade(&feature));
        feature
    }
}

impl Gateways for Doors {
    fn open(&self, listener: &Listener) -> Result<Box<dyn Gateway>, String> {
        let psk_file = listener.psk_file.as_deref().map(PskFile::load).transpose()?;
        let stats = Arc::clone(self.stats.lock().entry(listener.name.clone()).or_default());
        Ok(Box::new(Door { protocols: self.protocols.clone(), psk_file, stats }))
    }

    fn stats(&self, open: &[Arc<Listening>]) -> Value {
        let all = self.stats.lock();
        let by_listener = |value: &dyn Fn(&Stats) -> Value| {
            let entry = |one: &Arc<Listening>| {
                Some((one.config.name.clone(), value(all.get(&one.config.name)?)))
            };
            json!({ "by_listener": open.iter().filter_map(entry).collect::<Map<_, _>>() })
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
}

impl Gateway for Door {
    fn serve(
        &self,
        listening: &Arc<Listening>,
        thread: &Rc<DataThread>,
        worker: &Rc<IoWorker<DataThread>>,
        thread_waker: &Arc<ThreadWaker>,
    ) -> io::Result<Box<dyn Served>> {
        Ok(Box::new(ServedDoor::new(listening, self, thread, worker, thread_waker)?))
    }

    fn reload_keys(&self) -> Option<Result<(), String>> {
        self.psk_file.as_ref().map(|file| file.reload())
    }

    fn reload_changed_keys(&self) -> Option<Result<(), String>> {
        self.psk_file.as_ref()?.reload_if_changed()
    }
}

impl Protocols {
    fn start(&self, listener: &Listener) -> Option<Box<dyn Protocol>> {
        self.0.lock().iter().find_map(|source| source.upgrade()?.protocol(listener))
    }
}

fn prepare(socket: &UdpSocket) -> io::Result<()> {
    let options = socket2::SockRef::from(socket);
    // Smaller buffers work too.
    let _ = options.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = options.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    socket.set_nonblocking(true)
}
