//! Cuts and merges, in `outpost lab` with `--console` and in an ordinary cluster.

use super::{assert_accessible, signed_in, visit};
use crate::clusters::messages::{Site, linked};
use crate::support::browser::Browser;
use crate::support::client::{Client, Options};
use crate::support::outpost::{Running, command};

#[e2e]
async fn the_map_shows_the_cut_and_the_lanes_show_the_lost_value() {
    let mut lab = command();
    lab.args("lab cut --console --seconds 7 --things 3 --messages 20".split(' '));
    lab.env("BROWSER", "true").kill_on_drop(false);
    let mut lab = Running::start(lab);
    let interrupt = Interrupt(lab.id());
    let browser = Browser::start().await;
    let line = lab.says("console of the cloud").await;
    browser.open(line.rsplit(' ').next().expect("a link"));

    browser.shows(".map", "✕ cut").await;
    // Messages wait on both disks.
    browser.until("document.querySelectorAll('.disc:not(.stale) .badge.warn').length == 2").await;
    browser.press("Freeze page").await;
    assert_accessible(&browser);
    lab.logs("Ctrl-C stops both nodes").await;
    browser.press("Go live").await;
    // Other tests may fill the CPU. The badge then counts those problems or their alarms instead, and there must be no other one.
    browser
        .until(
            "document.querySelector('.condition').innerText.trim() == '2 nodes up'
             || (/problem|alarm/.test(document.querySelector('.condition').innerText)
                 && document.body.innerText.includes('short_of_cpu')
                 && [...document.querySelectorAll('[aria-label=problems] tr:has(.warn, .bad)')]
                     .every(row => row.innerText.includes('short_of_cpu')))",
        )
        .await;

    visit(&browser, "shadows").await;
    browser.shows(".lanes:has(.curve) del", "\"manual\"").await;
    browser.shows(".lanes del + b", "\"eco\"").await;
    browser.shows("td", "\"manual\" from edge").await;
    assert_accessible(&browser);

    visit(&browser, "clients").await;
    browser.press("edge-panel").await;
    browser.shows("td", "plant/#").await;

    drop(interrupt);
    assert!(lab.wait().await.success());
    browser.shows("[role=alert]", "The node sends no live data").await;
}

#[e2e]
async fn a_chaos_run_shows_its_fault_live_and_leaves_a_report_after_ctrl_c() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("cut.chaos"), "partition edge cloud for 1h")
        .expect("written");
    let mut lab = command();
    lab.args("lab chaos cut.chaos --console".split(' ')).current_dir(folder.path());
    lab.env("BROWSER", "true").env("TMPDIR", folder.path()).kill_on_drop(false);
    let mut lab = Running::start(lab);
    let interrupt = Interrupt(lab.id());
    let browser = Browser::start().await;
    let line = lab.says("the run, live").await;
    let link = line.rsplit(' ').next().expect("a link");
    browser.open(link);

    browser.shows("h1", "Running").await;
    browser.shows("[role=status]", "no violation · partition edge cloud for 1h").await;
    browser.until("document.querySelectorAll('rect.network').length == 2").await;
    browser.open(&format!("{link}node/0"));
    browser.until("document.querySelector('.map') !== null").await;

    drop(interrupt);
    assert_eq!(lab.wait().await.code(), Some(3));
    browser.open(&format!("file://{}/chaos-report.html", folder.path().display()));
    browser.shows("h1", "Stopped").await;
    browser.shows("td", "partition edge cloud for 1h").await;
}

#[e2e]
async fn a_lost_node_keeps_its_last_figures_and_its_clients() {
    let site = Site::new();
    let near = site.start_behind_a_relay("near", &[]).await;
    let far = site.start_behind_a_relay("far", &[&near]).await;
    linked(&[&near, &far]).await;
    let _pump = Client::connect(far.mqtt(), Options::v5("pump").kept(60)).await;
    let browser = signed_in(near.http()).await;
    visit(&browser, "cluster").await;
    browser.shows(".disc", "1 client").await;
    near.set_cut(true);
    far.set_cut(true);
    browser.shows(".map:has(.cut) .stale", "1 client").await;
    browser.shows(".stale", "as of").await;
    visit(&browser, "clients").await;
    browser.shows("tr:has(.warn, .bad)", "pump").await;
    near.stop().await;
    far.stop().await;
}

/// Sends Ctrl-C when it is dropped. A killed lab would leave its nodes running.
struct Interrupt(u32);

impl Drop for Interrupt {
    fn drop(&mut self) {
        let _ = std::process::Command::new("kill").args(["-INT", &self.0.to_string()]).status();
    }
}
