//! A Modbus unit on TCP whose registers, faults and writes a test sees.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::support::until;

pub const RUN: usize = 0;
pub const LEVEL: usize = 10;
pub const OPEN: usize = 20;

const WRITE: u8 = 6;

pub struct Unit {
    port: String,
    state: Arc<Mutex<State>>,
    _server: JoinSet<()>,
}

#[derive(Default)]
pub struct State {
    pub words: [u16; 21],
    /// The registers that answer with an exception.
    pub failed: BTreeSet<usize>,
    /// The number of writes that will get lost.
    pub losses: usize,
    /// The values that have arrived.
    pub writes: Vec<u16>,
}

impl Unit {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = format!("tcp://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let mut server = JoinSet::new();
        server.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Self { port, state, _server: server }
    }

    /// The entry of the device `plc`, with more keys.
    pub fn device(&self, keys: &str) -> String {
        format!(
            "[[hardware.device]]\nname = 'plc'\ndriver = 'modbus'\nport = '{}'\ninterval_ms = 100\n{keys}\n\
             settings.registers.run = {{ address = {RUN}, writable = true }}\n\
             settings.registers.level = {{ address = {LEVEL} }}\n\
             settings.registers.open = {{ address = {OPEN} }}\n",
            self.port
        )
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn set(&self, register: usize, word: u16) {
        self.state().words[register] = word;
    }

    pub async fn runs(&self, word: u16) {
        until(&format!("run is {word}"), async || self.state().words[RUN] == word).await;
    }
}

impl State {
    fn answer(&mut self, [function, a, b, c, d]: [u8; 5]) -> Option<Vec<u8>> {
        let address = usize::from(u16::from_be_bytes([a, b]));
        let word = u16::from_be_bytes([c, d]);
        if function == WRITE && self.losses > 0 {
            self.losses -= 1;
            return None;
        }
        if function == WRITE {
            self.words[address] = word;
            self.writes.push(word);
            return Some(vec![function, a, b, c, d]);
        }
        let range = address..address + usize::from(word);
        if self.failed.iter().any(|failed| range.contains(failed)) {
            return Some(vec![function | 0x80, 4]);
        }
        let bytes = self.words[range].iter().flat_map(|word| word.to_be_bytes());
        Some([function, 2 * d].into_iter().chain(bytes).collect())
    }
}

async fn serve(mut stream: TcpStream, state: Arc<Mutex<State>>) {
    let mut frame = [0; 12];
    while stream.read_exact(&mut frame).await.is_ok() {
        let Some(answer) = state.lock().unwrap().answer(*frame.last_chunk().unwrap()) else {
            continue;
        };
        let length = (answer.len() as u16 + 1).to_be_bytes();
        _ = stream.write_all(&[&frame[..4], &length, &frame[6..7], &answer].concat()).await;
    }
}
