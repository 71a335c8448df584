//! The keys of `[hardware]`.

use std::path::PathBuf;

use serde_json::{Map, Value};

use crate::config::schema::Rule::{Range, Required};
use crate::config::schema::{choice, section};

section! {
    /// Pins, buses and serial lines of this machine.
    pub struct Hardware {
        /// A device. Like a device on the network, it publishes its state, retained, and accepts commands. A change
        /// restarts only this device.
        pub device: Vec<Device> = Vec::new(), applies Now;
        /// Modbus devices from the profiles and device lists of EdgeX.
        pub edgex: Edgex = Edgex::default(), applies Now;
        /// MQTT discovery of Home Assistant.
        pub home_assistant: HomeAssistant = HomeAssistant::default();
        /// A Sparkplug B edge node with all hardware devices.
        pub sparkplug: Sparkplug = Sparkplug::default();
        /// The mount point of sysfs, for USB ports and kernel drivers.
        pub sysfs_dir: PathBuf = PathBuf::from("/sys");
        /// The folder with the device files of `usb:` ports, for containers that mount the host's `/dev` elsewhere.
        pub dev_dir: PathBuf = PathBuf::from("/dev");
    }
}

section! {
    /// One device.
    pub struct Device {
        /// The device's name, one topic level, unique on the node.
        pub name: String = String::new(), if Required;
        /// The driver, such as `led`, `relay` or `button`.
        pub driver: String = String::new(), if Required;
        /// The owner of the line: a GPIO chip of this machine, or a simulation in memory.
        pub board: Board = Board::Linux;
        /// The GPIO chip of a Linux board, or the PWM chip of a servo.
        pub chip: PathBuf = PathBuf::from("/dev/gpiochip0");
        /// Offset of the line on the chip, as `gpioinfo` counts. Drivers of GPIO lines need this key.
        pub line: u32 = 0;
        /// Treats a low voltage as "on".
        pub active_low: bool = false;
        /// The input's resistor. With none, inside or outside, the input reads noise.
        pub bias: Bias = Bias::AsIs;
        /// Milliseconds for which an input must be stable. Lower: each bounce of a contact is an event; higher: short
        /// presses are missed.
        pub debounce_ms: u32 = 10, if Range(0, 10_000);
        /// The safe state of an output: at the start, at an orderly stop, and after a failure of its driver.
        pub initial: bool = false;
        /// The value of an output when its rule cannot decide, by resource: `{ run = 0 }`. `"keep"` leaves the output as it is.
        pub safe: Map<String, Value> = Map::new();
        /// Prefix of the topics `<topic_prefix>/<name>/<resource>` and `…/set`.
        pub topic_prefix: String = "hw".into();
        /// The bus or line: a device file, `usb:VENDOR:PRODUCT:SERIAL` or `tcp://HOST:PORT`.
        pub port: String = String::new();
        /// The I2C address or the Modbus unit.
        pub address: Option<u8> = None;
        /// Milliseconds between readings. Left out: the default of the driver.
        pub interval_ms: Option<u64> = None, if Range(1, 86_400_000);
        /// Milliseconds that the device has for an answer. A call of its driver is cut off after five times as long.
        pub timeout_ms: u64 = 1_000, if Range(10, 60_000);
        /// The change that a number must exceed to be published, by resource: `{ temperature = 0.2 }`.
        pub deadband: Map<String, Value> = Map::new();
        /// Seconds after which `availability` and unchanged values are published again; 0 turns that off.
        pub heartbeat_s: u64 = 60, if Range(0, 86_400);
        /// Seconds after which a command is rejected. Lower: slow links lose commands; higher: outputs switch long after
        /// the request.
        pub command_expiry_s: u64 = 10, if Range(1, 31_536_000);
        /// Keeps the shadow of the thing `<node>:<name>`.
        pub shadow: bool = true;
        /// Publishes each value as `{"value":21.5,"time_ms":1790000000000}`, with the time of its reading.
        pub timestamps: bool = false;
        /// A command for each start of the driver, such as `blink 1000`.
        pub on_start: Option<String> = None;
        /// The keys of the driver.
        pub settings: Map<String, Value> = Map::new();
        /// The settings of a serial line. All devices of the line need the same ones.
        pub serial: Serial = Serial::default();
    }
}

section! {
    /// The settings of a serial line.
    pub struct Serial {
        /// Bits a second.
        pub baud: u32 = 9_600, if Range(50, 12_000_000);
        /// Data bits of a character.
        pub data_bits: u8 = 8, if Range(5, 8);
        /// The parity bit.
        pub parity: Parity = Parity::None;
        /// Stop bits of a character.
        pub stop_bits: u8 = 1, if Range(1, 2);
        /// Lets the kernel switch an RS-485 transceiver with RTS, with the polarity and delays of the board. Most USB
        /// adapters switch by themselves.
        pub rs485: bool = false;
    }
}

choice! {
    /// The parity bit of a serial line.
    pub enum Parity {
        /// No parity bit.
        #[default]
        None = "none",
        /// Even parity.
        Even = "even",
        /// Odd parity.
        Odd = "odd",
    }
}

choice! {
    /// The owner of a line.
    pub enum Board {
        /// A GPIO chip of this machine.
        #[default]
        Linux = "linux",
        /// A simulation in memory.
        Simulated = "simulated",
        /// An Arduino with Firmata, on `port`.
        Firmata = "firmata",
    }
}

choice! {
    /// The resistor of an input.
    pub enum Bias {
        /// Unchanged from the board or the boot loader.
        #[default]
        AsIs = "as_is",
        /// Pull-up, to the supply.
        PullUp = "pull_up",
        /// Pull-down, to ground.
        PullDown = "pull_down",
        /// None.
        Disabled = "disabled",
    }
}

section! {
    /// Modbus devices from the files of EdgeX.
    pub struct Edgex {
        /// The folder with device profiles and device lists, such as `res` of a device service. Its direct subfolders
        /// are read too.
        pub dir: Option<PathBuf> = None;
        /// Settings of the driver `modbus` for all of these devices, such as `late_ms`.
        pub settings: Map<String, Value> = Map::new();
    }
}

section! {
    /// MQTT discovery of Home Assistant.
    pub struct HomeAssistant {
        /// Announces each hardware device, with an entity for each resource.
        pub enabled: bool = false;
        /// The discovery prefix of Home Assistant.
        pub prefix: String = "homeassistant".into();
        /// The `device_class`, `state_class`, `unit` and `scale` of numbers whose name and unit do not show them:
        /// `{ "cellar/count" = { device_class = "gas", unit = "m³", scale = 0.01 } }`.
        pub entities: Map<String, Value> = Map::new();
    }
}

section! {
    /// A Sparkplug B edge node.
    pub struct Sparkplug {
        /// The group id. The edge node runs only with this key.
        pub group: Option<String> = None;
        /// The edge node id; by default the node's name.
        pub edge_node: Option<String> = None;
        /// The id of the primary host application. Births wait until it is online.
        pub primary_host: Option<String> = None;
        /// Carries out DCMD messages. Each client that may publish them can then write to all devices.
        pub commands: bool = false;
        /// Another broker, written as for a bridge; by default this node.
        pub address: Option<String> = None;
        /// The user name at that broker.
        pub remote_username: Option<String> = None;
        /// A file whose first line is the password.
        pub remote_password_file: Option<PathBuf> = None;
        /// `none` for a direct connection to the broker, or the address of another proxy. Left out: as in `[proxy]`.
        pub proxy: Option<String> = None;
        /// The authorities for the broker's certificate, as for a bridge.
        pub cafile: Option<PathBuf> = None;
        /// A client certificate.
        pub certfile: Option<PathBuf> = None;
        /// The key of the client certificate.
        pub keyfile: Option<PathBuf> = None;
    }
}
