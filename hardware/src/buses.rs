//! I2C, SMBus and SPI through the kernel's device files.

#[cfg(target_os = "linux")]
mod i2c;
#[cfg(target_os = "linux")]
mod spi;

use std::io;
use std::path::Path;

use crate::port::{Port, PortKind};

#[cfg(target_os = "linux")]
pub fn open(kind: PortKind, path: &Path) -> io::Result<Port> {
    use std::sync::Arc;
    Ok(match kind {
        PortKind::Spi => Port::Spi(Arc::new(spi::LinuxSpi::open(path)?)),
        _ => Port::I2c(Arc::new(i2c::LinuxI2c::open(path)?)),
    })
}

#[cfg(not(target_os = "linux"))]
pub fn open(_: PortKind, _: &Path) -> io::Result<Port> {
    Err(io::Error::other("I2C and SPI buses exist on Linux only"))
}
