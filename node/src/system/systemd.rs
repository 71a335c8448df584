//! Reports the state of the process to systemd (`sd_notify(3)`), and uses its file descriptor store. Without systemd
//! the functions have no effect.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use sd_notify::NotifyState;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::mqtt::data_thread::{Command, DataThreadHandle};

/// Reports that clients are served.
pub fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that files are being loaded, until [`ready`].
pub fn reloading() {
    // systemd matches the message to its request by the time.
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now]),
        Err(error) => tracing::warn!("cannot report the reload to systemd: {error}"),
    }
}

pub fn stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Sends watchdog messages while the data thread answers, when systemd asks for them (`WatchdogSec=`). Never returns.
pub async fn alive(data_thread: DataThreadHandle) {
    match sd_notify::watchdog_enabled() {
        Some(within) => answer(&data_thread, within, || notify(&[NotifyState::Watchdog])).await,
        None => std::future::pending().await,
    }
}

/// Gives systemd a copy of a descriptor, which the next process of the service gets (`FileDescriptorStoreMax=`).
pub fn store_descriptor(name: &str, descriptor: BorrowedFd<'_>) {
    if let Err(error) = send_with(&format!("FDSTORE=1\nFDNAME={name}\n"), descriptor) {
        tracing::warn!(
            "cannot store the socket {name} in systemd: {error}; its clients are refused during a restart"
        );
    }
}

/// Makes systemd close its copy of a descriptor. This returns before the copy is closed.
pub fn remove_descriptor(name: &str) {
    let name = format!("FDNAME={name}");
    notify(&[NotifyState::Custom("FDSTOREREMOVE=1"), NotifyState::Custom(&name)]);
}

/// The descriptors that systemd has passed to this process, with their names. Only the first call returns any.
#[allow(unsafe_code, reason = "systemd passes descriptors as numbers")]
pub fn take_passed_descriptors() -> Vec<(String, OwnedFd)> {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    if IS_TAKEN.swap(true, Ordering::Relaxed) {
        return Vec::new();
    }
    match sd_notify::listen_fds_with_names() {
        // SAFETY: `LISTEN_PID` names this process, and the crate has checked that each number is an open descriptor.
        // They were open before `main`, and `IS_TAKEN` gives each one a single owner.
        Ok(passed) => {
            passed.map(|(fd, name)| (name, unsafe { OwnedFd::from_raw_fd(fd) })).collect()
        }
        Err(error) => {
            tracing::warn!("cannot take the sockets from systemd: {error}; binding new ones");
            Vec::new()
        }
    }
}

/// Sends three times as often as required, because an answer may be late.
async fn answer(data_thread: &DataThreadHandle, within: Duration, mut ping: impl FnMut()) {
    let mut turns = interval((within / 3).max(Duration::from_millis(1)));
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        turns.tick().await;
        if let Ok(Ok(_)) = timeout(within, data_thread.ask(Command::Stats)).await {
            ping();
        }
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!("cannot report the node's state to systemd: {error}");
    }
}

fn send_with(message: &str, descriptor: BorrowedFd<'_>) -> io::Result<()> {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    let descriptors = [descriptor];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let has_room = control.push(SendAncillaryMessage::ScmRights(&descriptors));
    assert!(has_room, "the buffer is made for one descriptor");
    sendmsg(&socket, &[IoSlice::new(message.as_bytes())], &mut control, SendFlags::empty())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::task::LocalSet;
    use tokio::time::sleep;

    use super::*;
    use crate::mqtt::data_thread::tests::Bench;

    const WITHIN: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn who_does_not_answer_is_not_said_to_be_alive() {
        let story = async {
            let (data_thread, said) = (DataThreadHandle::default(), Cell::new(0));
            let bench = Bench::start(data_thread.clone(), 8);
            let alive = answer(&data_thread, WITHIN, || said.set(said.get() + 1));
            let watched = async {
                sleep(WITHIN * 4).await;
                bench.stop().await;
                sleep(WITHIN).await; // an answer may be in progress
                let while_it_ran = said.get();
                sleep(WITHIN * 1_000).await;
                (while_it_ran, said.get())
            };
            let (while_it_ran, in_the_end) = tokio::select! {
                () = alive => unreachable!("for ever"),
                counts = watched => counts,
            };
            assert!((11..=14).contains(&while_it_ran), "{while_it_ran} in 120 s");
            assert_eq!(in_the_end, while_it_ran, "nobody answered any more");
        };
        LocalSet::new().run_until(story).await;
    }
}
