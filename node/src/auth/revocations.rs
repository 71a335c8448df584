//! Follows the listeners' revocation lists, so that a revoked certificate also loses the connections that it has.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::Shard;
use outpost_cluster::files::revocation_lists;
use outpost_security::subject::revoked_ids;

use crate::auth::gate::NodeGate;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::system::file_stamp::FileStamp;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// An unusable file changes nothing. The listener reports it.
pub(super) async fn follow(
    (listener, path): (String, PathBuf),
    gate: &Arc<NodeGate>,
    data_thread: &DataThreadHandle,
) {
    let mut seen = None;
    loop {
        let path = path.clone();
        let read = tokio::task::spawn_blocking(move || {
            let stamp = FileStamp::of(&path).filter(|stamp| Some(*stamp) != seen)?;
            let lists = revocation_lists(&path).ok()?;
            let ids: Vec<_> = lists.iter().map(|list| revoked_ids(list)).collect::<Option<_>>()?;
            Some((stamp, ids.into_iter().flatten().collect::<HashSet<_>>()))
        });
        if let Ok(Some((stamp, ids))) = read.await {
            seen = Some(stamp);
            gate.set_revoked(&listener, ids);
            let _ = data_thread.with(Shard::access_changed).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
