//! The keys of `[mqtt_sn]` and `[lwm2m]`.

use std::path::PathBuf;

use crate::config::schema::Rule::{Range, Required};
use crate::config::schema::{choice, section};

section! {
    /// Settings of all MQTT-SN listeners.
    pub struct MqttSn {
        /// The gateway's id in GWINFO.
        pub gateway_id: u16 = 1, if Range(0, 255), applies Now;
        /// IP addresses that may send encapsulated packets for their wireless nodes.
        pub forwarders: Vec<String> = Vec::new(), applies Now;
        /// The source from which an anonymous client may wake up. A client with a DTLS identity may wake up anywhere.
        pub wake_from: WakeFrom = WakeFrom::SameAddress, applies Now;
        /// Seconds until an unacknowledged packet is sent again. Lower: slow radio links get duplicates; higher: a lost
        /// packet delays all later messages.
        pub retry_s: u32 = 10, if Range(1, 3_600), applies Now;
        /// A predefined topic id, which needs no REGISTER. QoS -1 reaches only these topics.
        pub topic: Vec<Topic> = Vec::new(), applies Now;
    }
}

section! {
    /// A predefined topic id.
    pub struct Topic {
        /// The id in the device's firmware.
        pub id: u16 = 0, if Required, if Range(1, 65_534);
        /// The topic name, without wildcards.
        pub name: String = String::new(), if Required;
        /// The client id for which this entry applies, in place of a global one. Left out: all clients.
        pub client: Option<String> = None;
    }
}

choice! {
    /// The source of a wake-up.
    pub enum WakeFrom {
        /// The address and port from which the client fell asleep.
        SamePort = "same_port",
        /// Any port of that address, as behind a NAT.
        #[default]
        SameAddress = "same_address",
        /// Any address.
        Anywhere = "anywhere",
    }
}

section! {
    /// The LwM2M server on the `coap` and `coaps` listeners.
    pub struct Lwm2m {
        /// Paths that are read after a registration, such as `/3`, `/3/0/9` or `/3303/+/5700`. Left out: all objects
        /// but those with keys or rights (2, 11, 12, 21, 23). Too many values exceed `limits.shadow_bytes_max`.
        pub read: Option<Vec<String>> = None;
        /// Paths that are observed. Left out: the battery level, the objects 6 and 19, and all objects from 2048 on.
        /// Each change of an observed value costs the device a message.
        pub observe: Option<Vec<String>> = None;
        /// Folder with object definitions in OMA's XML form. Without a definition, a value that a device offers only
        /// as TLV appears in base64.
        pub objects_dir: Option<PathBuf> = None;
        /// Seconds for which a device in queue mode listens after each of its messages. Lower: requests wait for its
        /// next message; higher: requests go to a sleeping device.
        pub awake_s: u32 = 93, if Range(1, 86_400);
        /// Registrations of each listener. Further devices get 5.03 (`outpost_lwm2m_registrations`).
        pub registrations_max: usize = 250_000, if Range(1, 10_000_000), applies Now;
        /// Address at which devices reach a CoAP listener for firmware, such as `coaps://gateway.example:5684`. Left
        /// out, or not supported by a device: it gets a URL below `firmware.url`.
        pub firmware_url: Option<String> = None, applies Now;
        /// Devices with settings of their own.
        pub device: Vec<Lwm2mDevice> = Vec::new();
    }
}

section! {
    /// An LwM2M device with settings of its own.
    pub struct Lwm2mDevice {
        /// Its endpoint name.
        pub endpoint: String = String::new(), if Required;
        /// Replaces `lwm2m.awake_s`.
        pub awake_s: u32 = 93, if Range(1, 86_400), if Required;
    }
}
