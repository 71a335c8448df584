//! A link over a line with delay and random loss, or with few bits a second.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::{Plant, Relay, start, until};
use outpost_cluster::{ClusterConfig, LinkLimits};
use outpost_membership::{Lane, PeerFrame};
use tokio::net::UdpSocket;

const DELAY: Duration = Duration::from_millis(60);
/// One packet in so many is lost on the way to the second node.
const LOSS_PERIOD: usize = 16;

#[tokio::test]
async fn a_link_detects_random_loss_and_compresses_its_frames() {
    let plant = Plant::new("plant");
    let (socket, line) = Relay::bind().await;
    let (_silent, nowhere) = Relay::bind().await;
    let config = |name, seeds: &[SocketAddr]| only_by_seeds(&plant, name, seeds, nowhere);
    let (cloud, on_cloud) = start(config("cloud", &[])).await;
    let carried = Arc::new(AtomicUsize::new(0));
    tokio::spawn(carry(Arc::new(socket), cloud.local_addr(), Arc::clone(&carried)));
    let (site, on_site) = start(config("site", &[line])).await;
    until("the site is linked", || on_site.linked("cloud")).await;
    let link = on_site.link("cloud").expect("linked");
    let mut sent = Vec::new();
    let mut bytes = 0;
    // Both nodes and the line share this thread. While the thread is busy, round trips get longer, as behind a queue.
    while sent.len() < 2_000 || !site.status().members[0].lossy {
        assert!(sent.len() < 200_000, "the loss is not detected");
        for _ in 0..2_000 {
            let text = format!("reading {} ", sent.len()).repeat(10);
            bytes += text.len();
            sent.push(PeerFrame::Shadow(text.into()));
            link.try_send(sent[sent.len() - 1].clone()).expect("room");
        }
        until("all arrived", || on_cloud.last_frame(Lane::Sync).as_ref() == sent.last()).await;
    }
    let arrived = on_cloud.frames_of("site").into_iter();
    assert!(arrived.filter(|frame| frame.lane() == Lane::Sync).eq(sent), "frames were changed");
    assert!(carried.load(Ordering::Relaxed) < bytes / 3, "{carried:?} bytes for {bytes}");
    assert!(!cloud.status().members[0].lossy, "the other direction loses nothing");
}

#[tokio::test]
async fn a_link_comes_up_over_a_line_on_which_a_handshake_takes_many_seconds() {
    let plant = Plant::new("plant");
    let (socket, line) = Relay::bind().await;
    let (_silent, nowhere) = Relay::bind().await;
    let config = |name, seeds: &[SocketAddr]| ClusterConfig {
        limits: LinkLimits::default(),
        ..only_by_seeds(&plant, name, seeds, nowhere)
    };
    let (cloud, _on_cloud) = start(config("cloud", &[])).await;
    tokio::spawn(trickle(Arc::new(socket), cloud.local_addr()));
    let (_site, on_site) = start(config("site", &[line])).await;
    until("the site is linked", || on_site.linked("cloud")).await;
}

/// The node advertises an address that never answers, so no link bypasses the line.
fn only_by_seeds(
    plant: &Plant,
    name: &str,
    seeds: &[SocketAddr],
    nowhere: SocketAddr,
) -> ClusterConfig {
    ClusterConfig { advertise: Some(nowhere), ..plant.config(name, seeds) }
}

/// 16 kbit/s in each direction, with a round trip of 600 ms and a queue of 4 s.
async fn trickle(socket: Arc<UdpSocket>, cloud: SocketAddr) {
    let mut site = cloud;
    let mut free_at = [tokio::time::Instant::now(); 2];
    let mut buffer = vec![0; 65_536];
    while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
        if from != cloud {
            site = from;
        }
        let now = tokio::time::Instant::now();
        let free_at = &mut free_at[usize::from(from == cloud)];
        if *free_at > now + Duration::from_secs(4) {
            continue;
        }
        *free_at = now.max(*free_at) + Duration::from_micros(500 * (length as u64 + 28));
        let due = *free_at + Duration::from_millis(300);
        let to = if from == cloud { site } else { cloud };
        let (socket, packet) = (Arc::clone(&socket), buffer[..length].to_vec());
        tokio::spawn(async move {
            tokio::time::sleep_until(due).await;
            let _ = socket.send_to(&packet, to).await;
        });
    }
}

async fn carry(socket: Arc<UdpSocket>, cloud: SocketAddr, carried: Arc<AtomicUsize>) {
    let mut site = cloud;
    let mut packets = 0;
    let mut buffer = vec![0; 65_536];
    let (queue, mut waiting) = tokio::sync::mpsc::channel::<(_, Vec<u8>, SocketAddr)>(4_096);
    let out = Arc::clone(&socket);
    tokio::spawn(async move {
        while let Some((due, packet, to)) = waiting.recv().await {
            tokio::time::sleep_until(due).await;
            let _ = out.send_to(&packet, to).await;
        }
    });
    while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
        if from != cloud {
            site = from;
            packets += 1;
            carried.fetch_add(length, Ordering::Relaxed);
            if packets % LOSS_PERIOD == 0 {
                continue;
            }
        }
        let to = if from == cloud { site } else { cloud };
        let _ =
            queue.send((tokio::time::Instant::now() + DELAY, buffer[..length].to_vec(), to)).await;
    }
}
