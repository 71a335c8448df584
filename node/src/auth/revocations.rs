//! Follows the listeners' revocation lists, so that a revoked certificate also loses the connections that it has.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::join_all;
use outpost_actors::shard::Shard;
use outpost_security::subject::revoked_ids;
use outpost_system::files::revocation_lists;
use outpost_system::follow::{Follower, POLL_INTERVAL, blocking};

use crate::auth::gate::NodeGate;
use crate::mqtt::data_thread::DataThreadHandle;

/// Takes the name of each listener with the file of its lists.
pub(super) async fn follow_all(
    lists: Vec<(String, PathBuf)>,
    gate: Arc<NodeGate>,
    data_thread: DataThreadHandle,
) {
    join_all(lists.into_iter().map(|list| follow(list, &gate, &data_thread))).await;
}

/// An unusable file changes nothing. The listener reports it.
async fn follow(
    (listener, path): (String, PathBuf),
    gate: &NodeGate,
    data_thread: &DataThreadHandle,
) {
    let mut follower = Follower::default();
    loop {
        let path = path.clone();
        let ids;
        (follower, ids) = blocking(move || {
            let ids = follower.poll(&[&path], || read(&path)).flatten();
            (follower, ids)
        })
        .await;
        if let Some(ids) = ids {
            gate.set_revoked(&listener, ids);
            let _ = data_thread.with(Shard::access_changed).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn read(path: &Path) -> Option<HashSet<[u8; 16]>> {
    let lists = revocation_lists(path).ok()?;
    let ids: Vec<_> = lists.iter().map(|list| revoked_ids(list)).collect::<Option<_>>()?;
    Some(ids.into_iter().flatten().collect())
}
