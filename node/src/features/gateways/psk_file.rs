//! A listener's `psk_file`, which is loaded again when it changes.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use outpost_cluster::files::read_text;
use outpost_gateway::dtls::Keys;
use outpost_security::psk::PskTable;
use tracing::{info, warn};

use crate::system::file_stamp::FileStamp;

const POLL_INTERVAL: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub struct PskFile {
    path: PathBuf,
    pub(super) keys: Arc<Keys>,
}

impl PskFile {
    /// Loads the file, and watches it until the result is dropped.
    pub fn follow(path: &Path) -> Result<Arc<Self>, String> {
        let file = Arc::new(Self { path: path.to_owned(), keys: Arc::default() });
        let stamp = FileStamp::of(path);
        file.keys.replace(read(path)?);
        tokio::spawn(watch(Arc::downgrade(&file), stamp));
        Ok(file)
    }

    pub fn reload(&self) -> Result<(), String> {
        let table = read(&self.path)
            .inspect_err(|why| warn!("psk_file: {why}; the old keys stay in use"))?;
        self.keys.replace(table);
        info!("psk_file: loaded {}", self.path.display());
        Ok(())
    }
}

pub fn read(path: &Path) -> Result<PskTable, String> {
    let text = read_text(path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
    PskTable::parse(&text).map_err(|why| format!("{}, {why}", path.display()))
}

/// A changed file has to stay equal for one interval, because a half-written one would revoke keys.
async fn watch(file: Weak<PskFile>, mut loaded: Option<FileStamp>) {
    let mut seen = loaded;
    while let Some(file) = file.upgrade() {
        let look = tokio::task::spawn_blocking(move || {
            let stamp = FileStamp::of(&file.path);
            if stamp != seen || stamp == loaded {
                return (stamp, loaded);
            }
            let _logged = file.reload();
            (stamp, stamp)
        });
        (seen, loaded) = look.await.unwrap_or((seen, loaded));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
