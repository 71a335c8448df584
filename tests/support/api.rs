//! Requests to the API with exactly the given headers, and nodes with users of each API role.

use std::net::SocketAddr;

use outpost_node::config::{Config, User};
use outpost_node::http::policy::ApiRole;
use serde_json::json;

use super::http::{self, Answer};
use super::outpost::{Finished, outpost, user};

pub const PASSWORD: &str = "canary: pässword";
pub const PUBLIC_URL: &str = "https://outpost.example";

/// A caller by its header lines.
#[derive(Debug, Clone)]
pub struct Caller {
    server: SocketAddr,
    headers: String,
}

impl Caller {
    pub fn anonymous(server: SocketAddr) -> Self {
        Self { server, headers: String::new() }
    }

    pub fn bearer(server: SocketAddr, token: &str) -> Self {
        Self::anonymous(server).with("Authorization", &format!("Bearer {token}"))
    }

    pub fn basic(server: SocketAddr, name: &str, secret: &str) -> Self {
        use base64ct::{Base64, Encoding};
        let pair = Base64::encode_string(format!("{name}:{secret}").as_bytes());
        Self::anonymous(server).with("Authorization", &format!("Basic {pair}"))
    }

    pub async fn signed_in(server: SocketAddr, name: &str) -> Self {
        let answer = Self::anonymous(server).sign_in(name, PASSWORD).await;
        let cookie = answer.header("set-cookie").split(';').next().expect("a name and a value");
        Self::anonymous(server).with("Cookie", &format!("theme=grün; {cookie}"))
    }

    pub fn with(&self, name: &str, value: &str) -> Self {
        Self { server: self.server, headers: format!("{}{name}: {value}\r\n", self.headers) }
    }

    pub async fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        http::exchange(self.server, method, path, &self.headers, body).await
    }

    pub async fn status(&self, method: &str, path: &str) -> u16 {
        self.ask(method, path, "").await.status
    }

    pub async fn sign_in(&self, name: &str, password: &str) -> Answer {
        self.ask(
            "POST",
            "/api/v1/session",
            &json!({ "name": name, "password": password }).to_string(),
        )
        .await
    }
}

/// Users named after their API role, and `sys`, who has only the access role `admin`.
pub async fn users() -> Vec<User> {
    let sys = User { roles: vec!["admin".into()], ..user("sys", PASSWORD).await };
    let with_role = ApiRole::ALL.map(|role| User {
        name: role.to_string(),
        api_role: Some(role),
        ..sys.clone()
    });
    with_role.into_iter().chain([sys]).collect()
}

/// Every route needs credentials.
pub fn behind_a_proxy(config: &mut Config) {
    config.listen.http.public_url = Some(format!("{PUBLIC_URL}/gateway/"));
}

/// Runs a command line, whose words have no blanks, against a node.
pub async fn run(server: SocketAddr, line: &str) -> Finished {
    outpost(&format!("{line} --url http://{server}").split(' ').collect::<Vec<_>>()).await
}

pub async fn add_key(server: SocketAddr, arguments: &str) -> String {
    let done = run(server, &format!("key add {arguments}")).await;
    assert_eq!(done.code, Some(0), "{done:?}");
    done.stdout.trim_end().to_owned()
}
