//! One chip select of an SPI bus of Linux.

use std::io;
use std::path::Path;

use embedded_hal::spi::{Mode, Operation, Phase, Polarity};
use parking_lot::Mutex;
use spidev::{SpiModeFlags, Spidev, SpidevOptions, SpidevTransfer};

use crate::port::SpiBus;

pub struct LinuxSpi(Mutex<Spidev>);

impl LinuxSpi {
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(Mutex::new(Spidev::open(path)?)))
    }
}

impl SpiBus for LinuxSpi {
    fn transaction(
        &self,
        mode: Mode,
        speed_hz: u32,
        operations: &mut [Operation<'_, u8>],
    ) -> io::Result<()> {
        let mut flags = SpiModeFlags::empty();
        flags.set(SpiModeFlags::SPI_CPOL, mode.polarity == Polarity::IdleHigh);
        flags.set(SpiModeFlags::SPI_CPHA, mode.phase == Phase::CaptureOnSecondTransition);
        let mut device = self.0.lock();
        device
            .configure(SpidevOptions::new().mode(flags).bits_per_word(8).max_speed_hz(speed_hz))?;
        device.transfer_multiple(&mut operations.iter_mut().flat_map(transfers).collect::<Vec<_>>())
    }
}

fn transfers<'a>(operation: &'a mut Operation<'_, u8>) -> Vec<SpidevTransfer<'a, 'a>> {
    match operation {
        Operation::Read(buffer) => vec![SpidevTransfer::read(buffer)],
        Operation::Write(bytes) => vec![SpidevTransfer::write(bytes)],
        Operation::TransferInPlace(buffer) => vec![SpidevTransfer::read_write_in_place(buffer)],
        Operation::DelayNs(ns) => {
            vec![SpidevTransfer::delay(ns.div_ceil(1_000).try_into().unwrap_or(u16::MAX))]
        }
        // The kernel needs buffers of one length.
        Operation::Transfer(buffer, bytes) => {
            let (buffer, unread) = buffer.split_at_mut(buffer.len().min(bytes.len()));
            let (bytes, unsent) = bytes.split_at(buffer.len());
            let mut all = vec![SpidevTransfer::read_write(bytes, buffer)];
            all.extend((!unsent.is_empty()).then(|| SpidevTransfer::write(unsent)));
            all.extend((!unread.is_empty()).then(|| SpidevTransfer::read(unread)));
            all
        }
    }
}
