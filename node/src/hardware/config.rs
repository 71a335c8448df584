//! The keys of `[hardware]` and their checks.

use std::collections::BTreeSet;
use std::path::PathBuf;

use outpost_hardware::config::{Bias as Resistor, BoardKind, DEVICES_MAX};
use outpost_hardware::{DeviceConfig, Drivers, HardwareConfig};

use crate::config::schema::Rule::{Range, Required};
use crate::config::schema::{choice, section};
use crate::config::{Checks, Config};

section! {
    /// Lamps, relays and buttons on this machine.
    pub struct Hardware {
        /// A device. Like a device on the network, it publishes its state, retained, and accepts commands.
        pub device: Vec<Device> = Vec::new();
    }
}

section! {
    /// One device on a GPIO line.
    pub struct Device {
        /// The device's name, one topic level, unique on the node.
        pub name: String = String::new(), if Required;
        /// The driver: `led`, `relay`, `button`.
        pub driver: String = String::new(), if Required;
        /// The owner of the line: a GPIO chip of this machine, or a simulation in memory.
        pub board: Board = Board::Linux;
        /// The GPIO chip of a Linux board.
        pub chip: PathBuf = PathBuf::from("/dev/gpiochip0");
        /// Offset of the line on the chip, as `gpioinfo` counts. A wrong one switches another device.
        pub line: u32 = 0, if Required;
        /// Treats a low voltage as "on".
        pub active_low: bool = false;
        /// The input's resistor. With none, inside or outside, the input reads noise.
        pub bias: Bias = Bias::AsIs;
        /// Milliseconds for which an input must be stable. Lower: each bounce of a contact is an event; higher: short
        /// presses are missed.
        pub debounce_ms: u32 = 10, if Range(0, 10_000);
        /// State of an output when the node starts, and when it stops in order.
        pub initial: bool = false;
        /// Prefix of the topics `<topic_prefix>/<name>/state` and `…/set`.
        pub topic_prefix: String = "hw".into();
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

/// Checks each entry on its own, so that each issue has its place.
pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    let drivers = Drivers::built_in();
    let mut names = BTreeSet::new();
    for (index, device) in config.hardware.device.iter().enumerate() {
        let key = format!("hardware.device[{index}]");
        let one = HardwareConfig { device: vec![device_config(device)] };
        // A missing key has its own issue already.
        let missing = checks.has_issue(&key);
        if let (false, Err(why)) = (missing, one.check(&drivers)) {
            checks.wrong(&key, why.to_string(), "");
        }
        if device.board == Board::Linux && !device.chip.exists() {
            checks.absent(&format!("{key}.chip"), format!("there is no {}", device.chip.display()));
        }
        if !names.insert(&device.name) && !missing {
            checks.wrong(&format!("{key}.name"), format!("{:?} is there twice", device.name), "");
        }
    }
    let count = config.hardware.device.len();
    if count > DEVICES_MAX {
        checks.wrong(
            "hardware.device",
            format!("there are {count} devices, the limit is {DEVICES_MAX}"),
            "",
        );
    }
}

pub(super) fn device_config(device: &Device) -> DeviceConfig {
    DeviceConfig {
        name: device.name.clone(),
        driver: device.driver.clone(),
        board: match device.board {
            Board::Linux => BoardKind::Linux,
            Board::Simulated => BoardKind::Simulated,
        },
        chip: device.chip.clone(),
        line: device.line,
        active_low: device.active_low,
        bias: match device.bias {
            Bias::AsIs => Resistor::AsIs,
            Bias::PullUp => Resistor::PullUp,
            Bias::PullDown => Resistor::PullDown,
            Bias::Disabled => Resistor::Disabled,
        },
        debounce_ms: device.debounce_ms,
        initial: device.initial,
        topic_prefix: device.topic_prefix.clone(),
    }
}
