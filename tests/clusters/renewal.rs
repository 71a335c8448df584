//! Certificates that renew themselves: over relays, after their end, and not after an eviction.

use std::time::Duration;

use outpost_node::config::Config;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use serde_json::json;

use crate::clusters::eviction::evict;
use crate::clusters::messages::{Member, Site, linked, start};
use crate::clusters::proxy::shows;
use crate::support::leaves::{Fleet, Station, Stopped, cluster};
use crate::support::outpost::outpost;
use crate::support::{http, until};

const DAY: Duration = Duration::from_hours(24);

#[e2e]
async fn a_site_renews_over_a_relay_when_an_issuer_appears_and_keeps_its_link() {
    let site = Site::new();
    let cloud = site.start("cloud", &[]).await;
    let config = behind_nat(&site, "edge", &cloud);
    let file = config.node.data_dir.join("cluster-certificate.pem");
    date_back(&site, "edge", 250);
    let edge = start(config).await;
    linked(&[&cloud, &edge]).await;
    shows(edge.http(), "no node with the CA's key can be reached").await;
    let status = outpost(&["status", "--url", &format!("http://{}", edge.http())]).await;
    assert!(status.stdout.contains("set cluster.ca_key on one node"), "{status:?}");
    assert_eq!(edge.figure("renewal", "overdue").await, 1);

    let office = with_key(&site, behind_nat(&site, "office", &cloud));
    date_back(&site, "office", 3 * 365);
    let office = start(office).await;
    renewed(&office).await;
    renewed(&edge).await;
    assert_eq!(http::get(edge.http(), "/api/v1/cluster").await.1["counters"]["links_opened"], 1);
    until("the problem is gone", async || edge.figure("renewal", "overdue").await == 0).await;
    let read = |path: &str| std::fs::read_to_string(path).expect("readable");
    let pair = read(&file.to_string_lossy());
    let old_key = read(&site.path("edge/node.key"));
    assert!(pair.contains("PRIVATE KEY") && !pair.contains(&old_key));
    let audit = async || http::get(edge.http(), "/api/v1/audit").await.1.to_string();
    until("it is audited", async || audit().await.contains("certificate.renew")).await;

    let events = async || {
        outpost(&["audit", "ls", "--events", "--url", &format!("http://{}", office.http())]).await
    };
    until("the issuer names the node", async || events().await.stdout.contains("plant/node/edge"))
        .await;
    let config = edge.stop().await;
    let written = site.path("edge.toml");
    std::fs::write(&written, config.to_toml()).expect("written");
    let doctor = outpost(&["doctor", "certificates", "-c", &written]).await;
    assert!(doctor.stdout.contains("(cluster.cert) expires in 36"), "{doctor:?}");

    office.stop().await;
    let edge = start(config).await;
    assert_eq!(days_left(&edge).await, 364, "a restart finds the new certificate");
    let config = edge.stop().await;
    date_back(&site, "edge", 10);
    let edge = start(config).await;
    assert_eq!(days_left(&edge).await, 354, "a certificate that a person installs goes first");
    edge.stop().await;
    cloud.stop().await;
}

#[e2e]
async fn an_expired_site_returns_through_a_seed_without_the_key_unless_it_is_evicted_or_too_old() {
    let site = Site::new();
    let cloud = site.start("cloud", &[]).await;
    let office = start(with_key(&site, site.config("office", &[&cloud]))).await;
    linked(&[&cloud, &office]).await;
    assert_eq!(evict(office.http(), &["stolen", "--force"]).await.code, Some(0));
    let mut sites = Vec::new();
    for (name, age_days) in [("drawer", 600), ("stolen", 600), ("attic", 800)] {
        let config = behind_nat(&site, name, &cloud);
        date_back(&site, name, age_days);
        sites.push(start(config).await);
    }
    renewed(&sites[0]).await;
    shows(sites[1].http(), "the node is evicted").await;
    shows(sites[2].http(), "cluster.renew_expired_days").await;
    let names = async || {
        cloud.sees().await.into_iter().filter(|one| one.2).map(|one| one.0).collect::<Vec<_>>()
    };
    until("only the renewed site links", async || names().await == ["drawer", "office"]).await;
    for member in sites.into_iter().chain([cloud, office]) {
        member.stop().await;
    }
}

#[e2e]
async fn leaves_renew_through_a_hub_without_the_key_and_stay_leaves() {
    let fleet = Fleet::start_with(|hub| cluster(hub).ca_key = None).await;
    let mut config = fleet.member_config("office");
    cluster(&mut config).ca_key = Some(fleet.path("ca/ca.key"));
    let office = Stopped(config).start().await;
    until("the hub has the link", async || fleet.hub.is_linked_to("office").await).await;
    let start_aged = async |mut config: Config, uri: &str, age_days| -> Station {
        let (cert, key) = aged(&fleet.path("ca"), &format!("spiffe://plant/{uri}"), age_days);
        let files = cluster(&mut config);
        std::fs::write(files.cert.as_ref().expect("set"), cert).expect("written");
        std::fs::write(files.key.as_ref().expect("set"), key).expect("written");
        Stopped(config).start().await
    };
    let mut stations = Vec::new();
    for (name, age_days) in [("site-7", 250), ("site-8", 600)] {
        let Stopped(config) = fleet.leaf(name).await.stop().await;
        let leaf = start_aged(config, &format!("leaf/{name}"), age_days).await;
        until("it is renewed", async || leaf.figure("renewal", "renewed_total").await == 1).await;
        // Only a leaf's certificate loads at a leaf, and gets a leaf's link.
        let leaf = leaf.stop().await.start().await;
        leaf.linked().await;
        stations.push(leaf);
    }

    let mut rowless = stations[0].config.clone();
    rowless.node.name = "site-9".into();
    rowless.node.data_dir = fleet.path("site-9");
    let files = cluster(&mut rowless);
    files.cert = Some(fleet.path("9.pem"));
    files.key = Some(fleet.path("9.key"));
    fleet.add("former", json!({})).await;
    for (config, uri) in [(rowless, "leaf/site-9"), (fleet.member_config("former"), "node/former")]
    {
        let refused = start_aged(config, uri, 250).await;
        shows(refused.http(), "the node is evicted or removed").await;
        stations.push(refused);
    }
    assert_eq!(office.figure("renewal", "issued_total").await, 2);
    for station in stations.into_iter().chain([office, fleet.hub]) {
        station.stop().await;
    }
}

/// Replaces a node's files with a certificate of generation 0 that was issued for a year, `age_days` ago.
pub fn date_back(site: &Site, name: &str, age_days: u32) {
    let (cert, key) =
        aged(site.path("ca").as_ref(), &format!("spiffe://plant/node/{name}"), age_days);
    std::fs::write(site.path(&format!("{name}/node.pem")), cert).expect("written");
    std::fs::write(site.path(&format!("{name}/node.key")), key).expect("written");
}

/// A certificate and its key, from the CA in a folder.
pub fn aged(ca: &std::path::Path, uri: &str, age_days: u32) -> (String, String) {
    let read = |file| std::fs::read_to_string(ca.join(file)).expect("readable");
    let ca_key = KeyPair::from_pem(&read("ca.key")).expect("a key");
    let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), ca_key).expect("a CA");
    let mut params = CertificateParams::default();
    let now = Duration::from_secs(outpost_system::clock::now().wall_s() - 60);
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + now - DAY * age_days;
    params.not_after = params.not_before + DAY * 365;
    params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("ASCII"))];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    (params.signed_by(&key, &issuer).expect("signed").pem(), key.serialize_pem())
}

pub async fn renewed(member: &Member) {
    until("the certificate is renewed", async || {
        member.figure("renewal", "renewed_total").await == 1
    })
    .await;
}

/// Whole days, counted from a minute ahead.
async fn days_left(member: &Member) -> u64 {
    let (_, stats) = http::get(member.http(), "/api/v1/stats").await;
    let left_s = stats["certificate_seconds_left"]["by_part"]["cluster"].as_u64().expect("valid");
    (left_s - 60) / DAY.as_secs()
}

fn behind_nat(site: &Site, name: &str, seed: &Member) -> Config {
    let mut config = site.config(name, &[seed]);
    config.cluster.as_mut().expect("a member").advertise = Some(([0, 0, 0, 0], 17447).into());
    config
}

fn with_key(site: &Site, mut config: Config) -> Config {
    config.cluster.as_mut().expect("a member").ca_key = Some(site.path("ca/ca.key").into());
    config
}
