//! Login by SCRAM-SHA-256, as an authentication method of the shard.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use outpost_actors::ports::{Admitted, Method, Step};
use outpost_security::scram::{Exchange, Verifier};

use crate::auth::gate::secret;

/// The users with a SCRAM verifier.
pub struct ScramUsers {
    verifiers: BTreeMap<String, Verifier>,
    /// Seed of the answers for unknown names. It is the same at every start and secret.
    secret: Vec<u8>,
    iterations: u32,
}

impl fmt::Debug for ScramUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.verifiers.keys()).finish()
    }
}

impl ScramUsers {
    /// `None` without users: the method is not offered then.
    pub fn new(verifiers: BTreeMap<String, Verifier>) -> Option<Arc<Self>> {
        let iterations = verifiers.values().next()?.iterations();
        let secret = verifiers.values().map(ToString::to_string).collect::<String>().into_bytes();
        Some(Arc::new(Self { verifiers, secret, iterations }))
    }

    fn find(&self, name: &str) -> Verifier {
        let known = self.verifiers.get(name).cloned();
        known.unwrap_or_else(|| Verifier::decoy(&self.secret, name, self.iterations))
    }
}

/// One login.
#[derive(Debug)]
pub struct Scram {
    users: Arc<ScramUsers>,
    nonce: String,
    begun: Option<Exchange>,
}

impl Scram {
    /// `nonce` must be new for each login, printable, and without commas.
    pub fn new(users: Arc<ScramUsers>, nonce: String) -> Self {
        Self { users, nonce, begun: None }
    }
}

impl Method for Scram {
    fn step(&mut self, data: Option<&[u8]>) -> Step {
        let Some(data) = data else {
            // A CONNECT may come without data (MQTT 5, §4.12). The client is then asked for its first message.
            return match self.begun {
                None => Step::Continue(bytes::Bytes::new()),
                Some(_) => Step::Refused("SCRAM: the client sent no data"),
            };
        };
        match &self.begun {
            None => match Exchange::begin(data, &self.nonce, |name| self.users.find(name)) {
                Ok((exchange, question)) => {
                    self.begun = Some(exchange);
                    Step::Continue(question.into())
                }
                Err(_) => Step::Refused("SCRAM: the client's first message is not valid"),
            },
            Some(exchange) => match exchange.finish(data) {
                Ok(proof) => {
                    let verifier = self.users.find(exchange.name()).to_string();
                    let user = Admitted::user(Some(Arc::from(exchange.name())));
                    Step::Done(
                        Admitted { proof: secret(verifier.as_bytes()), ..user },
                        Some(proof.into()),
                    )
                }
                Err(_) => Step::Refused("SCRAM: the proof is wrong"),
            },
        }
    }
}
