//! The speed peer of `bench/modbus`: tokio-modbus reads one register until it is killed. The argument is the port.

use std::error::Error;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::time::Duration;

use tokio::net::unix::pipe::{Receiver, Sender};
use tokio_modbus::client::{Context, Reader, rtu, tcp};
use tokio_modbus::slave::Slave;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let port = std::env::args().nth(1).ok_or("give tcp://ADDRESS or a pseudo-terminal")?;
    let mut master = match port.strip_prefix("tcp://") {
        Some(address) => tcp::connect_slave(address.parse()?, Slave(1)).await?,
        None => terminal(&port)?,
    };
    loop {
        tokio::time::timeout(Duration::from_secs(1), master.read_holding_registers(10, 1))
            .await???;
    }
}

fn terminal(path: &str) -> std::io::Result<Context> {
    let line = OwnedFd::from(File::options().read(true).write(true).open(path)?);
    socket2::SockRef::from(&line).set_nonblocking(true)?;
    let receiver = Receiver::from_owned_fd_unchecked(line.try_clone()?)?;
    Ok(rtu::attach_slave(
        tokio::io::join(receiver, Sender::from_owned_fd_unchecked(line)?),
        Slave(1),
    ))
}
