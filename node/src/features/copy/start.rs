//! Starts a member from its copy: by itself when its disk is empty, and on the command `outpost restore --from`.

use std::time::Duration;

use outpost_actors::shard::restore_marks;
use outpost_backup::STORE_FOLDER;
use outpost_cluster::side::{SideError, Visitor};
use outpost_copy::wire::Origin;
pub use outpost_copy_transfer::fetch::Fetched;
use outpost_copy_transfer::fetch::{Fetch, FetchError};
use outpost_model::counted;
use outpost_pool::Place;
use tracing::{debug, info, warn};

use crate::auth::devices::sharing;
use crate::cluster::fetched;
use crate::config::{Config, link_config};
use crate::system::clock::{self, CertificateClock};
use crate::system::systemd;

/// During a fetch, systemd is asked for more time so often.
const EXTEND_EVERY: Duration = Duration::from_secs(20);

/// Runs before the first link, because peers give the messages that they hold to an empty store at once. Without a copy, the
/// member starts empty.
pub(crate) async fn fetch_into_empty_disk(config: &Config, clock: &CertificateClock) {
    let has_seeds = config.cluster.as_ref().is_some_and(|cluster| !cluster.seeds.is_empty());
    let is_empty = matches!(config.node.data_dir.join(STORE_FOLDER).try_exists(), Ok(false));
    if !(config.keeps_copies() && has_seeds && is_empty) {
        return;
    }
    let extend = async {
        loop {
            tokio::time::sleep(EXTEND_EVERY).await;
            systemd::extend_start(3 * EXTEND_EVERY);
        }
    };
    let fetched = tokio::select! {
        fetched = fetch(config, clock, None, None) => fetched,
        never = extend => never,
    };
    match fetched {
        Ok(Fetched { holder, messages, .. }) => {
            let messages = counted(messages as usize, "waiting message");
            warn!(
                "copy.fetched: the disk was empty; this member starts from its copy at {holder}, with {messages}"
            );
        }
        Err(FetchError::NoCopy) => debug!("the disk is empty, and no member has a copy"),
        // That is the usual start of a new cluster.
        Err(why @ FetchError::Unanswered(_)) => info!("the disk is empty, and {why}"),
        Err(why) => warn!(
            "copy.not_fetched: this member starts with an empty disk, and its copy stays: {why}"
        ),
    }
}

/// Replaces the store of a stopped member by a copy. `from` is the name of the holder, or a `host:port`.
///
/// # Errors
/// The cause, in words. Nothing was changed.
pub async fn restore(config: &Config, from: &str, store: Option<u64>) -> Result<Fetched, String> {
    fetch(config, &CertificateClock::default(), Some(from), store).await.map_err(|why| match why {
        FetchError::Unanswered(_) => {
            format!("{why}; give --from the holder's address, as HOST:PORT")
        }
        _ => why.to_string(),
    })
}

async fn fetch(
    config: &Config,
    clock: &CertificateClock,
    from: Option<&str>,
    store: Option<u64>,
) -> Result<Fetched, FetchError> {
    let refused = |why: String| FetchError::Failed(SideError::Refused(why));
    let links = link_config(config, clock).filter(|links| links.hub.is_none());
    let links = links.ok_or_else(|| refused("only a member of a cluster has a copy".to_owned()))?;
    let visitor = Visitor::new(links).map_err(|why| refused(why.to_string()))?;
    let marks = |holder: &str, origin: Origin| {
        let place = Place { holder: holder.to_owned(), store: origin.store };
        let marks = restore_marks(clock::now().wall_ms, false);
        let own = [fetched::row(place, from.is_none()), sharing::row_without_owner()];
        marks.into_iter().chain(own).collect()
    };
    let fetch = Fetch { visitor: &visitor, data_dir: &config.node.data_dir, marks: &marks };
    let fetched = match from {
        Some(from) => Box::pin(fetch.from(from, store)).await,
        None => Box::pin(fetch.current()).await,
    };
    visitor.close().await;
    fetched
}
