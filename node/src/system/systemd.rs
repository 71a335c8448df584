//! Reports the state of the process to systemd (`sd_notify(3)`), and uses its file descriptor store. Without systemd
//! the functions have no effect.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use sd_notify::NotifyState;

/// Reports that clients are served.
pub fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Asks for so much more time until [`ready`].
pub(crate) fn extend_start(time: std::time::Duration) {
    notify(&[NotifyState::ExtendTimeoutUsec(time.as_micros().try_into().unwrap_or(u32::MAX))]);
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

/// Reports that the process still works.
pub(crate) fn alive() {
    notify(&[NotifyState::Watchdog]);
}

/// Gives systemd a copy of a descriptor, which the next process of the service gets (`FileDescriptorStoreMax=`).
pub fn store_descriptor(name: &str, descriptor: BorrowedFd<'_>) {
    if let Err(error) = send(&format!("FDSTORE=1\nFDNAME={name}\n"), &[descriptor]) {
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

fn notify(states: &[NotifyState<'_>]) {
    let message: String = states.iter().flat_map(|it| [it.to_string(), "\n".to_owned()]).collect();
    if let Err(error) = send(&message, &[]) {
        tracing::warn!("cannot report the node's state to systemd: {error}");
    }
}

/// Takes at most one descriptor. The crate `sd_notify` knows no abstract sockets.
fn send(message: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let socket = UnixDatagram::unbound()?;
    match name.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => {
            use std::os::{linux::net::SocketAddrExt as _, unix::net::SocketAddr};
            socket.connect_addr(&SocketAddr::from_abstract_name(name)?)?;
        }
        _ => socket.connect(name)?,
    }
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fits = descriptors.is_empty() || control.push(SendAncillaryMessage::ScmRights(descriptors));
    assert!(fits, "the buffer is made for one descriptor");
    sendmsg(&socket, &[IoSlice::new(message.as_bytes())], &mut control, SendFlags::empty())?;
    Ok(())
}
