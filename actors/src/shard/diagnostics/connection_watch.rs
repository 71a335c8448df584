//! Connects and disconnects of clients, for one reader in the process.

use tokio::sync::mpsc;

use crate::ports::Identity;
use crate::shard::Shard;

/// A client, and whether it is connected now.
pub(super) type Change = (Identity, bool);

impl Shard {
    /// Returns the connected clients, and a channel of all later connects (`true`) and disconnects.
    ///
    /// The channel closes when more than `capacity` changes wait or the shard ends. The reader then calls again.
    pub fn watch_connections(
        &mut self,
        capacity: usize,
    ) -> (Vec<Identity>, mpsc::Receiver<Change>) {
        let (sender, changes) = mpsc::channel(capacity);
        self.diagnostics.connection_watch = Some(sender);
        let connected = self.sessions.iter().filter(|(_, slot)| slot.conn.is_some());
        (connected.map(|(_, slot)| slot.identity()).collect(), changes)
    }

    pub(crate) fn send_connection_change(&mut self, session: u32, is_connected: bool) {
        let watch = &mut self.diagnostics.connection_watch;
        watch.take_if(|watch| {
            watch.try_send((self.sessions[session].identity(), is_connected)).is_err()
        });
    }
}
