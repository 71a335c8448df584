//! An issuer of JSON Web Tokens, and a server for its key set.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use base64ct::{Base64UrlUnpadded, Encoding};
use outpost_node::config::Jwt;
use outpost_node::system::clock;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const ISSUER: &str = "https://id.example";
const AUDIENCE: &str = "iot-gateway";

pub struct Signer {
    id: String,
    key: KeyPair,
}

impl Signer {
    pub fn new(id: &str) -> Self {
        Self { id: id.to_owned(), key: KeyPair::generate_for(&PKCS_ED25519).expect("a key") }
    }

    /// Writes the public key as Notepad would, and returns an issuer with that file.
    pub fn issuer_in(&self, folder: &Path) -> Jwt {
        let file = folder.join("issuer.pem");
        std::fs::write(
            &file,
            format!("\u{feff}{}", self.key.public_key_pem().replace('\n', "\r\n")),
        )
        .expect("written");
        Jwt { key_file: Some(file), ..issuer() }
    }

    pub fn token(&self, subject: &str) -> String {
        self.token_with(subject, &json!({}))
    }

    pub fn token_with(&self, subject: &str, more: &Value) -> String {
        let mut claims =
            json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": subject, "exp": now_s() + 3_600 });
        more.as_object()
            .expect("claims")
            .iter()
            .for_each(|(name, value)| claims[name] = value.clone());
        let parts = [json!({ "alg": "EdDSA", "kid": self.id }), claims];
        let signed = parts.map(|part| encoded(part.to_string().as_bytes())).join(".");
        format!("{signed}.{}", encoded(&self.key.sign(signed.as_bytes()).expect("signed")))
    }
}

/// An issuer without a source of keys. Its tokens have the role `device`.
pub fn issuer() -> Jwt {
    Jwt {
        issuer: ISSUER.into(),
        audience: AUDIENCE.into(),
        leeway_s: 0,
        roles: vec!["device".into()],
        roles_claim: Some("roles".into()),
        api_role_claim: Some("api".into()),
        ..Jwt::default()
    }
}

pub fn jwks(signers: &[&Signer]) -> String {
    let jwk = |one: &&Signer| json!({ "kty": "OKP", "crv": "Ed25519", "kid": one.id, "x": encoded(one.key.public_key_raw()) });
    json!({ "keys": signers.iter().map(jwk).collect::<Vec<_>>() }).to_string()
}

pub fn now_s() -> u64 {
    clock::now().wall_ms / 1_000
}

/// Serves one text until the test ends.
pub struct KeyServer {
    pub url: String,
    body: Mutex<String>,
    requests: AtomicUsize,
}

impl KeyServer {
    pub async fn start(body: String) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/keys", listener.local_addr().expect("bound"));
        let server = Arc::new(Self { url, body: body.into(), requests: 0.into() });
        tokio::spawn(Arc::clone(&server).serve(listener));
        server
    }

    pub fn set(&self, body: String) {
        *self.body.lock().expect("no panic") = body;
    }

    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = BufReader::new(&mut stream).lines();
            while head.next_line().await.ok().flatten().is_some_and(|line| !line.is_empty()) {}
            self.requests.fetch_add(1, Ordering::SeqCst);
            let body = self.body.lock().expect("no panic").clone();
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    }
}

fn encoded(bytes: &[u8]) -> String {
    Base64UrlUnpadded::encode_string(bytes)
}
