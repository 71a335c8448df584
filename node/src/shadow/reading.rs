//! Lets another thread read the service.

use std::fmt;

use outpost_shadow::ShadowService;

use super::{ShadowCommand, ShadowHandle};

/// A function that runs on the shadow service's thread.
pub struct Reader(pub(super) Box<dyn FnOnce(&ShadowService) + Send>);

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reader")
    }
}

impl ShadowHandle {
    /// Devices wait while `read` runs, so it reads a few hundred shadows at most. `None`: the service is down.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ShadowService) -> T + Send + 'static,
    ) -> Option<T> {
        self.ask(|reply| {
            ShadowCommand::Read(Reader(Box::new(move |service| _ = reply.send(read(service)))))
        })
        .await
    }
}
