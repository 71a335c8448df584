//! Ends the thread of a supervised actor together with the actor.

use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::oneshot;

/// Sends the command to stop when it is dropped.
///
/// A node that stops asks its threads to stop, but a thread that restarts at that moment misses the request. Such a
/// thread would keep the store open.
pub struct ThreadGuard<C: Send + 'static> {
    commands: mpsc::Sender<C>,
    stop: fn(oneshot::Sender<()>) -> C,
}

impl<C: Send + 'static> ThreadGuard<C> {
    pub fn new(commands: &mpsc::Sender<C>, stop: fn(oneshot::Sender<()>) -> C) -> Self {
        Self { commands: commands.clone(), stop }
    }
}

impl<C: Send + 'static> Drop for ThreadGuard<C> {
    fn drop(&mut self) {
        let stop = (self.stop)(oneshot::channel().0);
        if let Err(TrySendError::Full(stop)) = self.commands.try_send(stop) {
            // The guard may be dropped on the thread that has to make room.
            let commands = self.commands.clone();
            std::thread::spawn(move || commands.blocking_send(stop).is_ok());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stop_arrives_behind_a_full_queue() {
        let (sender, mut commands) = mpsc::channel(1);
        sender.try_send("work").unwrap();
        drop(ThreadGuard::new(&sender, |_| "stop"));
        assert_eq!(commands.blocking_recv(), Some("work"));
        assert_eq!(commands.blocking_recv(), Some("stop"));
    }
}
