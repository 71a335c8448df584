//! A folder in which shell lines make and use certificates, as in a terminal.

use std::path::PathBuf;

use outpost_node::config::{Listener, Transport};

use super::outpost::{Finished, binary, finish};
use super::repository;
use super::tools::{tool, with_path};

pub struct Scratch(tempfile::TempDir);

impl Scratch {
    pub async fn with(script: &str) -> Self {
        let scratch = Self(tempfile::tempdir().expect("a folder"));
        scratch.ok(script).await;
        scratch
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub async fn run(&self, script: &str) -> Finished {
        let mut shell = tool("bash");
        with_path(&mut shell, &["openssl", "curl", "mosquitto_pub"]);
        let script = format!("outpost() {{ \"$0\" \"$@\"; }}\n{script}");
        shell.env("REPOSITORY", repository());
        shell.current_dir(&self.0).args(["-ec", &script]).arg(binary());
        finish(shell).await
    }

    /// The output of a script that must succeed.
    pub async fn ok(&self, script: &str) -> String {
        let done = self.run(script).await;
        assert_eq!(done.code, Some(0), "{script}: {done:?}");
        done.stdout
    }

    /// The TLS listener `in`, with files of this folder.
    pub fn listener(&self, cert: &str, key: &str, client_ca: Option<&str>) -> Listener {
        Listener {
            name: "in".into(),
            transport: Transport::Tls,
            bind: Some(([127, 0, 0, 1], 0).into()),
            cert: Some(self.path(cert)),
            key: Some(self.path(key)),
            client_ca: client_ca.map(|ca| self.path(ca)),
            ..Listener::default()
        }
    }
}
