//! Fetchers on links with delay and limited speed, under a virtual clock. Node 0 holds the file.

use super::*;

const FILE: Digest = Digest([1; 32]);
const SIZE: u64 = 6 * PIECE_BYTES + 5;
const LAN: Line = Line { delay_ms: 1, chunk_ms: 1, relay: None };
/// 1.3 Mbit/s.
const WAN: Line = Line { delay_ms: 150, chunk_ms: 100, relay: None };

#[test]
fn a_file_crosses_to_a_site_once() {
    // On the slower line a piece takes longer than the patience of the followers.
    for line in [WAN, Line { chunk_ms: 1_100, ..WAN }] {
        let mut net = Net::new(&[
            (0, 1, line),
            (0, 2, line),
            (0, 3, line),
            (1, 2, LAN),
            (1, 3, LAN),
            (2, 3, LAN),
        ]);
        net.finish();
        assert_eq!(net.nodes[0].sent, SIZE);
    }
}

#[test]
fn nodes_behind_a_relay_wait_for_its_copy() {
    let circuit = Line { relay: Some(NodeId(3)), ..WAN };
    let mut net = Net::new(&[
        (0, 3, WAN),
        (1, 3, WAN),
        (2, 3, WAN),
        (0, 1, circuit),
        (0, 2, circuit),
        (1, 2, circuit),
    ]);
    net.finish();
    assert_eq!((net.nodes[0].sent, net.nodes[3].sent), (SIZE, 2 * SIZE));
}

#[test]
fn a_follower_takes_over_where_its_leader_ended() {
    let mut net = Net::new(&[(0, 1, WAN), (0, 2, WAN), (1, 2, LAN)]);
    net.run_until(|net| net.nodes[1].held == 3 * PIECE_BYTES);
    net.cut(0, 1);
    net.finish();
    assert!(net.nodes[0].sent < SIZE + PIECE_BYTES / 4, "{}", net.nodes[0].sent);
}

#[test]
fn a_link_that_never_lasts_for_a_piece_carries_the_file() {
    let mut net = Net::new(&[(0, 1, WAN)]);
    for round in 1..20 {
        net.run_until(|net| net.now_ms >= round * 4_000);
        net.cut(0, 1);
        net.link(0, 1, WAN);
    }
    assert_eq!(net.nodes[1].held, SIZE);
}

#[test]
fn the_window_fills_the_line_and_keeps_its_queue_short() {
    let mut net = Net::new(&[(0, 1, WAN)]);
    net.finish();
    assert!(net.now_ms < SIZE / CHUNK_BYTES * WAN.chunk_ms * 11 / 10, "{} ms", net.now_ms);
    assert!(net.longest_queue_ms <= 600, "{} ms", net.longest_queue_ms);
}

#[test]
fn attack_slow_retrieval() {
    let mut net = Net::new(&[(0, 1, WAN), (2, 1, Line { chunk_ms: 20_000, ..LAN })]);
    net.nodes[2].held = SIZE;
    net.finish();
    assert_eq!(net.faults, [(NodeId(2), Fault::Slow)]);
    assert!(net.now_ms < 65_000);
}

#[test]
fn attack_drop_request() {
    let mut net = Net::new(&[(0, 1, WAN), (0, 2, WAN), (1, 2, LAN)]);
    net.nodes[1].drops_requests = true;
    net.run_until(|net| net.nodes[2].held == SIZE);
    assert!(net.now_ms < PATIENCE_MS + 50_000, "{} ms", net.now_ms);
}

#[test]
fn a_leader_that_only_claims_to_fetch_is_left() {
    let mut fetcher = Fetcher::default();
    fetcher.configure(NodeId(2), None);
    fetcher.set_wants(vec![Want { file: FILE, size: SIZE, held: 0 }]);
    for (peer, rtt_ms, held) in [(NodeId(0), 300, SIZE), (NodeId(1), 1, 0)] {
        fetcher.handle_up(peer, None);
        fetcher.handle_rtt(peer, rtt_ms);
        fetcher.handle_holdings(
            peer,
            None,
            &[Holding { file: FILE, held, arriving: 0, uplink: Some(Distance::Direct) }],
            0,
        );
    }
    let request = Output::Send(NodeId(0), Frame::Get(FILE, 0));
    let first_ms =
        (0..100_000).step_by(250).find(|now_ms| fetcher.poll_outputs(*now_ms).contains(&request));
    assert_eq!(first_ms, Some(PATIENCE_MS));
}

#[derive(Clone, Copy)]
struct Line {
    delay_ms: u64,
    chunk_ms: u64,
    relay: Option<NodeId>,
}

#[derive(Default)]
struct Node {
    fetcher: Fetcher,
    held: u64,
    sent: u64,
    drops_requests: bool,
}

#[derive(Default)]
struct Net {
    nodes: Vec<Node>,
    /// Each direction, with the time until which it is busy.
    lines: BTreeMap<(u64, u64), (Line, u64)>,
    /// Sender, receiver and frame, by arrival.
    frames: BTreeMap<u64, Vec<(u64, u64, Frame)>>,
    faults: Vec<(NodeId, Fault)>,
    longest_queue_ms: u64,
    now_ms: u64,
}

impl Net {
    fn new(lines: &[(u64, u64, Line)]) -> Self {
        let mut net = Self::default();
        for id in 0..=lines.iter().map(|(a, b, _)| *a.max(b)).max().unwrap() {
            net.nodes.push(Node { held: if id == 0 { SIZE } else { 0 }, ..Node::default() });
            net.nodes[id as usize].fetcher.configure(NodeId(id), None);
        }
        lines.iter().for_each(|&(a, b, line)| net.link(a, b, line));
        net
    }

    fn link(&mut self, a: u64, b: u64, line: Line) {
        for (from, to) in [(a, b), (b, a)] {
            self.lines.insert((from, to), (line, 0));
            self.nodes[from as usize].fetcher.handle_up(NodeId(to), line.relay);
            self.nodes[from as usize].fetcher.handle_rtt(NodeId(to), 2 * line.delay_ms);
        }
    }

    fn cut(&mut self, a: u64, b: u64) {
        for (from, to) in [(a, b), (b, a)] {
            self.frames
                .values_mut()
                .for_each(|frames| frames.retain(|frame| (frame.0, frame.1) != (from, to)));
            self.nodes[from as usize].fetcher.handle_down(NodeId(to));
        }
    }

    fn finish(&mut self) {
        self.run_until(|net| net.nodes.iter().all(|node| node.held == SIZE));
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            assert!(self.now_ms < 1_000_000, "the fetch hangs");
            (0..self.nodes.len() as u64).for_each(|id| self.step(id));
            self.now_ms =
                (self.now_ms + ASK_MS).min(*self.frames.keys().next().unwrap_or(&u64::MAX));
            for (from, to, frame) in self.frames.remove(&self.now_ms).unwrap_or_default() {
                self.deliver(from, to, frame);
            }
        }
    }

    fn step(&mut self, id: u64) {
        let node = &mut self.nodes[id as usize];
        if let Some(piece) = node.fetcher.poll_piece() {
            for bytes in piece.bytes.chunks(CHUNK_BYTES as usize) {
                assert!(bytes == chunk(node.held));
                node.held += bytes.len() as u64;
            }
        }
        node.fetcher.set_wants(Vec::from_iter((node.held < SIZE).then_some(Want {
            file: FILE,
            size: SIZE,
            held: node.held,
        })));
        for output in node.fetcher.poll_outputs(self.now_ms) {
            match output {
                Output::Send(_, Frame::Get(..)) if self.nodes[id as usize].drops_requests => {}
                Output::Send(to, frame) => self.send(id, to.0, frame),
                Output::Suspended(source, fault) => self.faults.push((source, fault)),
            }
        }
    }

    fn send(&mut self, from: u64, to: u64, frame: Frame) {
        let (line, busy_ms) = self.lines.get_mut(&(from, to)).unwrap();
        *busy_ms = self.now_ms.max(*busy_ms)
            + if matches!(frame, Frame::Chunk(..)) { line.chunk_ms } else { 0 };
        self.longest_queue_ms = self.longest_queue_ms.max(*busy_ms - self.now_ms);
        self.frames.entry(*busy_ms + line.delay_ms).or_default().push((from, to, frame));
    }

    fn deliver(&mut self, from: u64, to: u64, frame: Frame) {
        let Node { fetcher, held, sent, .. } = &mut self.nodes[to as usize];
        let answer = match frame {
            Frame::Ask(files) => fetcher.holdings(&files, &|_| (*held == SIZE).then_some(SIZE)),
            Frame::Get(file, offset) => {
                assert!(offset < *held);
                *sent += chunk(offset).len() as u64;
                Frame::Chunk(file, offset, chunk(offset))
            }
            Frame::Holdings(site, holdings) => {
                return fetcher.handle_holdings(NodeId(from), site, &holdings, self.now_ms);
            }
            Frame::Chunk(file, offset, bytes) => {
                return fetcher.handle_chunk(NodeId(from), file, offset, &bytes, self.now_ms);
            }
        };
        self.send(to, from, answer);
    }
}

fn chunk(offset: u64) -> Vec<u8> {
    vec![(offset / CHUNK_BYTES % 251) as u8; CHUNK_BYTES.min(SIZE - offset) as usize]
}
