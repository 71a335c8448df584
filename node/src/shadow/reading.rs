//! Lets another thread read the hub.

use std::fmt;

use outpost_shadow::Hub;

use super::{ShadowCommand, ShadowHandle};

/// A function that runs on the hub's thread.
pub struct Reader(pub(super) Box<dyn FnOnce(&Hub) + Send>);

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reader")
    }
}

impl ShadowHandle {
    /// Devices wait while `read` runs, so it reads a few hundred shadows at most. `None`: the hub is down.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Hub) -> T + Send + 'static,
    ) -> Option<T> {
        self.ask(|reply| {
            ShadowCommand::Read(Reader(Box::new(move |hub| _ = reply.send(read(hub)))))
        })
        .await
    }
}
