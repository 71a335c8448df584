//! All sinks of a node, with those that have left the configuration and still have messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_actors::broker::Unavailable;
use outpost_actors::shard::FeedView;
use outpost_api::features::sinks::SinkStatus;
use outpost_store::{ReadError, Store};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;

use crate::dead_letters::{DeadLetters, Disk, Index};
use crate::view::removal;
use crate::{Error, Host, Settings, Sink};

/// The feed of a sink has this prefix before the sink's name.
pub const FEED_PREFIX: &str = "sink/";

pub struct Sinks {
    host: Arc<dyn Host>,
    disk: Disk,
    by_name: Mutex<BTreeMap<String, Arc<Sink>>>,
}

impl Sinks {
    /// Loads the dead letters. Blocks.
    pub fn new(
        host: Arc<dyn Host>,
        store: Arc<dyn Store>,
        configured: Vec<(String, Settings)>,
    ) -> Result<Self, ReadError> {
        let sinks = Self { host, disk: Disk::new(store), by_name: Mutex::default() };
        let mut letters = sinks.disk.load()?;
        for (name, settings) in configured {
            sinks.add(&name, Some(settings), letters.remove(&name).unwrap_or_default());
        }
        letters.into_iter().for_each(|(name, index)| sinks.add(&name, None, index));
        Ok(sinks)
    }

    /// Opens the feeds. The feed of a removed sink is closed only when it is empty.
    pub async fn prepare(&self) -> Result<(), Error> {
        for name in self.feeds().await?.keys() {
            self.add(name, None, Index::default());
        }
        for sink in self.all() {
            sink.open().await?;
        }
        for view in self.views().await?.iter().filter(|view| view.kind.is_none()) {
            if view.queued == 0 && view.dead_letters == 0 {
                self.close(&view.name, false).await?;
            } else {
                warn!("sink {}: {}", view.name, removal(view));
            }
        }
        Ok(())
    }

    pub fn configured(&self) -> Vec<Arc<Sink>> {
        self.all().into_iter().filter(|sink| sink.settings.is_some()).collect()
    }

    pub fn named(&self, name: &str) -> Result<Arc<Sink>, Error> {
        self.by_name.lock().get(name).cloned().ok_or_else(|| Error::NoSink(name.to_owned()))
    }

    pub async fn views(&self) -> Result<Vec<SinkStatus>, Unavailable> {
        let all = self.all();
        let mut feeds = if all.is_empty() { BTreeMap::new() } else { self.feeds().await? };
        Ok(all
            .iter()
            .map(|sink| sink.view(&feeds.remove(&sink.name).unwrap_or_default()))
            .collect())
    }

    /// Deletes the queue and the dead letters of a sink that has left the configuration.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let sink = self.named(name)?;
        if sink.settings.is_some() {
            return Err(Error::Configured);
        }
        sink.drop_letters(None).await?;
        Ok(self.close(name, true).await?)
    }

    async fn close(&self, name: &str, is_durable: bool) -> Result<(), Unavailable> {
        let feed = format!("{FEED_PREFIX}{name}");
        self.host
            .with_shard(Box::new(move |shard, now| shard.close_feed(&feed, now)), is_durable)
            .await?;
        self.by_name.lock().remove(name);
        Ok(())
    }

    /// Keeps a sink that has the name already.
    fn add(&self, name: &str, settings: Option<Settings>, letters: Index) {
        self.by_name.lock().entry(name.to_owned()).or_insert_with(|| {
            Arc::new(Sink {
                name: name.to_owned(),
                settings,
                host: Arc::clone(&self.host),
                dead: DeadLetters::new(name, &self.disk, letters),
                state: Mutex::default(),
                changes: watch::Sender::default(),
            })
        });
    }

    fn all(&self) -> Vec<Arc<Sink>> {
        self.by_name.lock().values().cloned().collect()
    }

    async fn feeds(&self) -> Result<BTreeMap<String, FeedView>, Unavailable> {
        let feeds = self.host.ask(|shard, _| shard.feeds(FEED_PREFIX)).await?;
        Ok(feeds
            .into_iter()
            .map(|feed| (feed.name[FEED_PREFIX.len()..].to_owned(), feed))
            .collect())
    }
}
