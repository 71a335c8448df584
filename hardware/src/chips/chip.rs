//! The embedded-hal view of one chip on a port: bus, address and delays.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use embedded_hal::delay::DelayNs;
use embedded_hal::{i2c, spi};
use parking_lot::Mutex;
use rustix::io::Errno;

use crate::{DeviceConfig, DriverError, OpenDevice, Port, PortKind};

#[derive(Debug, Clone, Copy)]
pub enum Wiring {
    /// The default address.
    I2c(u8),
    /// The mode and the clock in hertz.
    Spi(spi::Mode, u32),
}

impl Wiring {
    pub const fn port(self) -> PortKind {
        match self {
            Self::I2c(_) => PortKind::I2c,
            Self::Spi(..) => PortKind::Spi,
        }
    }

    pub fn check(self, config: &DeviceConfig) -> Result<(), String> {
        match (self, config.address) {
            (_, None) | (Self::I2c(_), Some(0x08..=0x77)) => Ok(()),
            (Self::I2c(usual), Some(address)) => Err(format!(
                "address {address:#04x} is outside 0x08 to 0x77; the chip's usual address is {usual:#04x}"
            )),
            (Self::Spi(..), Some(_)) => {
                Err("an SPI chip has no address; `port` names its chip select".into())
            }
        }
    }
}

/// Any error of a driver crate.
pub struct Fault(String);

impl<E: Debug> From<E> for Fault {
    fn from(error: E) -> Self {
        Self(format!("{error:?}").replace('"', ""))
    }
}

/// The bus and the delay to give to a driver crate.
///
/// Transfers go to the configured address, whichever address the crate names. They fail once a call has waited for twice
/// `timeout_ms`, because some crates retry without end.
#[derive(Clone)]
pub struct Chip {
    port: Port,
    wiring: Wiring,
    patience: Duration,
    call: Arc<Mutex<Call>>,
}

#[derive(Default)]
struct Call {
    waited: Duration,
    /// The error of the last transfer, which many crates discard.
    error: Option<io::Error>,
}

impl Chip {
    pub fn new(device: &OpenDevice<'_>, wiring: Wiring) -> Self {
        let wiring = match wiring {
            Wiring::I2c(usual) => Wiring::I2c(device.config.address.unwrap_or(usual)),
            Wiring::Spi(..) => wiring,
        };
        let patience = Duration::from_millis(device.config.timeout_ms.saturating_mul(2));
        Self { port: device.port.clone(), wiring, patience, call: Arc::default() }
    }

    /// Runs one call of a driver, and explains its error.
    pub fn call<T>(&self, work: impl FnOnce() -> Result<T, Fault>) -> Result<T, DriverError> {
        *self.call.lock() = Call::default();
        work().map_err(|fault| self.explain(&fault))
    }

    pub fn wait_ms(&self, ms: u32) {
        self.clone().delay_ms(ms);
    }

    /// Writes to an I2C chip.
    pub fn send(&self, bytes: &[u8]) -> Result<(), Fault> {
        Ok(i2c::I2c::write(&mut self.clone(), 0, bytes)?)
    }

    /// Reads from an I2C chip, with or without a register.
    pub fn receive(&self, register: Option<u8>, buffer: &mut [u8]) -> Result<(), Fault> {
        Ok(match register {
            Some(register) => i2c::I2c::write_read(&mut self.clone(), 0, &[register], buffer),
            None => i2c::I2c::read(&mut self.clone(), 0, buffer),
        }?)
    }

    fn explain(&self, Fault(cause): &Fault) -> DriverError {
        let (chip, place) = match self.wiring {
            Wiring::I2c(address) => (format!("the chip at {address:#04x}"), "address"),
            Wiring::Spi(..) => ("the chip".into(), "chip select"),
        };
        let Some(error) = self.call.lock().error.take() else {
            return DriverError::Failed(format!(
                "{chip} gave a wrong answer: {cause}; check its wiring, probe and power"
            ));
        };
        DriverError::Failed(match Errno::from_io_error(&error) {
            Some(Errno::SHUTDOWN) => return DriverError::Disconnected("the bus is gone".into()),
            Some(Errno::BUSY) => {
                format!("{chip} belongs to a kernel driver; read it with the driver hwmon or iio")
            }
            Some(_) => format!("{chip} does not answer: {error}; check its wiring and {place}"),
            None => format!("{chip} cannot be used: {error}"),
        })
    }

    fn attempt(&self, run: &mut dyn FnMut() -> io::Result<()>) -> Option<()> {
        let mut call = self.call.lock();
        call.error = if call.waited > self.patience {
            Some(io::Error::other("no valid answer came within twice timeout_ms"))
        } else {
            run().err()
        };
        call.error.is_none().then_some(())
    }
}

impl i2c::ErrorType for Chip {
    type Error = i2c::ErrorKind;
}

impl i2c::I2c for Chip {
    fn transaction(
        &mut self,
        _: u8,
        operations: &mut [i2c::Operation<'_>],
    ) -> Result<(), Self::Error> {
        self.attempt(&mut || match (&self.port, self.wiring) {
            (Port::I2c(bus), Wiring::I2c(address)) => bus.transaction(address, operations),
            _ => Err(io::Error::other("its port is no I2C bus")),
        })
        .ok_or(i2c::ErrorKind::Other)
    }
}

impl spi::ErrorType for Chip {
    type Error = spi::ErrorKind;
}

impl spi::SpiDevice for Chip {
    fn transaction(
        &mut self,
        operations: &mut [spi::Operation<'_, u8>],
    ) -> Result<(), Self::Error> {
        self.attempt(&mut || match (&self.port, self.wiring) {
            (Port::Spi(bus), Wiring::Spi(mode, hz)) => bus.transaction(mode, hz, operations),
            _ => Err(io::Error::other("its port is no SPI bus")),
        })
        .ok_or(spi::ErrorKind::Other)
    }
}

impl DelayNs for Chip {
    fn delay_ns(&mut self, ns: u32) {
        // Some crates wait for a typical conversion, and a slow chip needs a few percent more.
        let time = Duration::from_nanos(u64::from(ns) * 17 / 16);
        self.call.lock().waited += time;
        match &self.port {
            Port::I2c(bus) => bus.wait(time),
            Port::Spi(bus) => bus.wait(time),
            _ => {}
        }
    }
}
