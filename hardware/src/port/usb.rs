//! USB serial ports by vendor, product and serial number. The search reads sysfs, so it needs no udev.

use std::path::Path;
use std::{fmt, fs};

/// `usb:VENDOR:PRODUCT[:SERIAL][@SOCKET][#INTERFACE]`. A part that is left out matches any port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsbId {
    pub vendor: u16,
    pub product: u16,
    pub serial: Option<String>,
    /// The path through the hubs, such as `1-1.2`, for adapters without serial numbers.
    pub socket: Option<String>,
    /// For adapters with several ports.
    pub interface: Option<u8>,
}

impl UsbId {
    /// Parses the text behind `usb:`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (text, interface) = split(text, '#')?;
        let (text, socket) = split(text, '@')?;
        let (vendor, text) = text.split_once(':')?;
        let (product, serial) = split(text, ':')?;
        let interface = interface.map(|number| number.parse()).transpose().ok()?;
        Some(Self { vendor: hex(vendor)?, product: hex(product)?, serial, socket, interface })
    }

    /// The name of the one matching port, such as `ttyUSB0`. Of several ports none is chosen.
    pub fn find(&self, sysfs_dir: &Path) -> Result<String, String> {
        let (mut found, others): (Vec<_>, Vec<_>) =
            ports(sysfs_dir).into_iter().partition(|(_, port)| self.matches(port));
        let list = |ports: &[(String, Self)]| {
            ports.iter().map(|(_, id)| id.to_string()).collect::<Vec<_>>().join(", ")
        };
        match found.len() {
            1 => Ok(found.remove(0).0),
            0 if others.is_empty() => Err(format!("{self} is not plugged in")),
            0 => Err(format!("{self} is not plugged in; there are: {}", list(&others))),
            _ => Err(format!("{self} matches several ports; write one of: {}", list(&found))),
        }
    }

    fn matches(&self, port: &Self) -> bool {
        (self.vendor, self.product) == (port.vendor, port.product)
            && (self.serial.is_none() || self.serial == port.serial)
            && (self.socket.is_none() || self.socket == port.socket)
            && (self.interface.is_none() || self.interface == port.interface)
    }
}

impl fmt::Display for UsbId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "usb:{:04x}:{:04x}", self.vendor, self.product)?;
        self.serial.iter().try_for_each(|serial| write!(f, ":{}", serial.escape_debug()))?;
        self.socket.iter().try_for_each(|socket| write!(f, "@{socket}"))?;
        self.interface.iter().try_for_each(|interface| write!(f, "#{interface}"))
    }
}

/// The USB serial ports of this machine, sorted by the names of their device files.
pub fn ports(sysfs_dir: &Path) -> Vec<(String, UsbId)> {
    let ttys = fs::read_dir(sysfs_dir.join("class/tty")).into_iter().flatten().flatten();
    let port = |tty: fs::DirEntry| {
        let name = tty.file_name().into_string().ok().filter(|name| !is_console(name))?;
        Some((name, id_of(&tty.path())?))
    };
    let mut ports: Vec<_> = ttys.filter_map(port).collect();
    ports.sort();
    ports
}

/// Most entries are virtual consoles and built-in ports, and the search repeats while a port is missing.
fn is_console(name: &str) -> bool {
    matches!(name.trim_end_matches(|c: char| c.is_ascii_digit()), "tty" | "ttyS")
}

/// The link `device` leads to the USB interface (cdc-acm) or to a folder below it (usb-serial).
fn id_of(tty: &Path) -> Option<UsbId> {
    let read = |folder: &Path, name: &str| {
        let text = fs::read_to_string(folder.join(name)).ok()?;
        Some(text.trim().to_owned()).filter(|text| !text.is_empty())
    };
    let folder = tty.join("device").canonicalize().ok()?;
    let usb = folder.ancestors().take(3).find(|folder| folder.join("idVendor").exists())?;
    let interface = folder.ancestors().take(2).find_map(|folder| read(folder, "bInterfaceNumber"));
    Some(UsbId {
        vendor: hex(&read(usb, "idVendor")?)?,
        product: hex(&read(usb, "idProduct")?)?,
        serial: read(usb, "serial"),
        socket: Some(usb.file_name()?.to_str()?.to_owned()),
        interface: interface.and_then(|number| u8::from_str_radix(&number, 16).ok()),
    })
}

/// `None` when nothing follows the separator.
fn split(text: &str, separator: char) -> Option<(&str, Option<String>)> {
    match text.split_once(separator) {
        Some((_, "")) => None,
        Some((front, back)) => Some((front, Some(back.to_owned()))),
        None => Some((text, None)),
    }
}

fn hex(digits: &str) -> Option<u16> {
    u16::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 4)
}
