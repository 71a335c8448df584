//! Runs rules as durable subscribers, without threads, sockets or clocks. The node and the simulator drive it in rounds:
//!
//! ```text
//!  Engine::request ─▶ Request::read ─▶ Engine::run ─▶ Commit::apply ─ sync ─▶ Engine::handle_receipt
//!                      on the shard                    on the shard
//! ```
//! A commit holds the results, the changed state and the cursors of a round, and the shard writes it as one batch. If a commit
//! fails, the driver opens a new engine from the store.
//!
//! A rule that the members share is a [job](outpost_keyed). Its turns are part of the same rounds, and its frames leave after the sync.

mod action;
mod aside;
mod backlog;
mod cluster;
mod commands;
mod commit;
mod definition;
mod engine;
mod events;
mod gathering;
mod held;
mod history;
mod hold;
mod judge;
mod lineage;
mod links;
mod placement;
mod program;
mod publish;
mod remedy;
mod request;
mod rows;
mod rule;
mod sample;
mod site_links;
mod sites;
mod status;
mod strikes;
mod template;
mod trace;
mod trial;
mod wired;

pub use aside::{ASIDE_PAGE_MAX, AsideRange, KeptAside};
pub use commands::Wiring;
pub use commit::{Commit, Frame, Receipt};
pub use definition::{
    Action, Definition, Hold, Property, Publish, Section, Setting, ShadowName, ShadowUpdate,
    check_name,
};
pub use engine::{Engine, Settings};
pub use gathering::GatheringSite;
pub use history::{History, Version};
pub use judge::{ShadowError, Surroundings};
pub use outpost_actors::shard::RULE_FEEDS;
pub use outpost_actors::shard::SINK_FEEDS;
pub use outpost_keyed::Seat;
pub use outpost_rule_sql::Wired;
pub use placement::Owner;
pub use program::Program;
pub use remedy::Remedy;
pub use request::{Input, Request};
pub use sample::Sample;
pub use sites::{revision, site_rows};
pub use trial::Trial;

/// The feed with the shadow updates of all rules. The client id of an entry is the feed of its rule.
pub const SHADOW_FEED: &str = "rule-shadows";

/// The feed with the [`Remedy`] actions of all rules. The client id of an entry is the feed of its rule.
pub const REMEDY_FEED: &str = "rule-remedies";

/// The names of all frames of the engine begin so. No kind of entities has a colon in its name.
pub const FRAME_NAMES: &str = "rule:";
