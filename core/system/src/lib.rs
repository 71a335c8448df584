//! What the parts ask of the operating system: the time, files, trusted CAs, and an HTTP client. Each exists once, here.
//!
//! | to | use |
//! |---|---|
//! | read the time | [`clock`] |
//! | read certificates, keys and secrets | [`files`] |
//! | load a file again when it changes | [`follow::Follower`] |
//! | repeat a task without waking an idle node more often | [`beat`] |
//! | write a file so that a crash leaves the old or the new one | [`replace_file`] |
//! | decide which TLS servers to trust | [`tls::Trust`] |
//! | open a TCP connection, directly or through a proxy | [`dial::Dialer`] |
//! | read the figures of a TCP connection | [`tcp_info`] |
//! | send HTTP requests | [`http::agent`] |

pub mod beat;
pub mod clock;
pub mod dial;
pub mod files;
pub mod follow;
pub mod http;
mod replace;
pub mod tcp_info;
pub mod tls;

pub use replace::{replace_file, replace_file_as, sync_folder};
