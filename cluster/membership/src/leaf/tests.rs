//! Rows of leaves, and the frames of their links.

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::placement::{Greeting, Welcome};
use super::*;

#[test]
fn a_row_is_read_as_it_was_written_and_later_fields_are_skipped() {
    let mut leaf = site("site-7");
    leaf.labels.insert("region".into(), "North_1.a".into());
    assert_eq!(Leaf::decode(&leaf.encode()), Ok(leaf));
    let later = br#"{"name":"a","hub":"b","share":{"up":["a/#"]},"colour":1}"#;
    assert_eq!(Leaf::decode(later).expect("a row").share.up(), ["a/#"]);
}

#[test]
fn the_largest_share_fits_a_row_and_crosses_only_to_a_leaf_that_lacks_it() {
    use outpost_model::share::{SHARE_THINGS_BYTES_MAX, SHARE_THINGS_MAX};

    // JSON takes six bytes for each of these characters.
    let filters: Vec<String> = (0..64).map(|n| format!("{n:\u{1}>256}")).collect();
    let width = |n| (SHARE_THINGS_BYTES_MAX + n) / SHARE_THINGS_MAX;
    let things = (0..SHARE_THINGS_MAX).map(|n| format!("{n:00$}", width(n))).collect();
    let share = Share::new(filters.clone(), filters, things).expect("within the limits");
    let labels = (0..LEAF_LABELS_MAX).map(|n| (format!("{n:063}"), "v".repeat(63))).collect();
    let row = Leaf { share, labels, ..site("site-7") };
    assert_eq!(Leaf::decode(&row.encode()).as_ref(), Ok(&row));
    for (has, sent) in [(site("site-7").share, SHARE_THINGS_MAX), (row.share.clone(), 0)] {
        let welcome = Welcome::new(&row, &Greeting::default().with_share(&has), u64::MAX);
        let bytes = serde_json::to_vec(&welcome).unwrap();
        assert!(bytes.len() <= LEAF_ROW_BYTES_MAX);
        let welcome: Welcome = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(welcome.row.share.things().len(), sent);
        assert_eq!(welcome.completed(&has, 1).row, row);
    }
}

#[test]
fn a_slow_welcome_does_not_set_the_clock_back_and_gives_no_time_to_a_hub_without_one() {
    let after_a_minute = |wall_ms| {
        let welcome = Welcome::new(&site("site-7"), &Greeting::default(), wall_ms);
        welcome.completed(&Share::default(), 60_000).wall_ms
    };
    assert_eq!([5, 0].map(after_a_minute), [60_005, 0]);
}

#[test]
fn a_name_cannot_widen_the_default_share() {
    for name in ["", "+", "#", "site/7", "site-*", "Site", "$SYS", &"a".repeat(64)] {
        assert_eq!(check_name(name), Err(LeafError::Name(name.to_owned())));
    }
    assert!(widens_default_share("cmd") && widens_default_share("all"));
    let conflict = site("site-7").conflict(&site("site-7-a")).expect("site-7-a-1 is in both");
    assert!(
        conflict.starts_with(r#""site-7-*" of `things` overlaps "site-7-a-*" of leaf site-7-a"#)
    );
    assert_eq!(site("site-7").conflict(&site("site-70")), None);
    assert_eq!(site("site-7").conflict(&site("site-7")), None, "a leaf may change its share");
}

#[test]
fn labels_and_hubs_are_checked() {
    let with = |key: &str, value: &str| {
        Leaf { labels: [(key.to_owned(), value.to_owned())].into(), ..site("a") }.check()
    };
    assert_eq!(with("a,b", "c"), Err(LeafError::Label("a,b".into())));
    assert_eq!(with("a", ""), Err(LeafError::Label(String::new())));
    let labels = (0..=LEAF_LABELS_MAX).map(|n| (n.to_string(), "x".to_owned())).collect();
    assert_eq!(Leaf { labels, ..site("a") }.check(), Err(LeafError::TooManyLabels));
    assert_eq!(site("cloud").check(), Err(LeafError::OwnHub("cloud".into())));
}

#[test]
fn a_share_of_everything_is_named() {
    let share = Share::new(vec!["a/#".into()], vec!["#".into()], vec!["*".into()]).expect("valid");
    let wide = Leaf { share, ..site("a") }.wide_entries();
    assert_eq!(wide, [r##""#" of `down`"##, r#""*" of `things`"#]);
    assert_eq!(site("a").wide_entries(), [""; 0]);
}

#[test]
fn a_damaged_row_is_refused_or_is_a_valid_leaf() {
    let mut dice = ChaCha8Rng::seed_from_u64(7);
    let row = site("site-7").encode();
    let mut refused = 0;
    for _ in 0..5_000 {
        let mut damaged = row.clone();
        damaged[dice.next_u32() as usize % row.len()] = dice.next_u32() as u8 & 127;
        match Leaf::decode(&damaged) {
            Ok(leaf) => assert_eq!(Leaf::decode(&leaf.encode()), Ok(leaf)),
            Err(_) => refused += 1,
        }
    }
    assert!((1..5_000).contains(&refused), "{refused}");
}

#[test]
fn sessions_and_cluster_state_never_cross() {
    for frame in [
        PeerFrame::StateHello { change_seq: 0 },
        PeerFrame::StateComplete,
        PeerFrame::Barrier { number: 1 },
        PeerFrame::RuleRoles(Bytes::new()),
        PeerFrame::Keyed(Bytes::new()),
        PeerFrame::InterestSync(InterestSync::Versions { is_all: true, versions: Vec::new() }),
    ] {
        assert!(!crosses(&frame), "{frame:?}");
    }
    assert!(crosses(&PeerFrame::EventAck { seq: 1 }));
}

#[test]
fn an_enrolment_is_limited_in_names_time_and_count() {
    use super::enrolment::{EnrolError, Enrolment};
    let shop = || "shop".to_owned();
    let digest = String::new();
    let labels = BTreeMap::new();
    let open =
        Enrolment { prefix: shop(), digest, count: 2, until_wall_ms: 10, labels, alike: false };
    assert_eq!(open.admit("shop-1", 1, 9), Ok(()));
    for name in ["shop", "shop-", "shops-1", "cloud-1"] {
        assert_eq!(open.admit(name, 0, 0), Err(EnrolError::OtherName(shop())));
    }
    assert_eq!(open.admit("shop-1", 1, 10), Err(EnrolError::Expired(shop())));
    assert_eq!(open.admit("shop-1", 2, 9), Err(EnrolError::UsedUp(shop(), 2)));
}

pub(super) fn site(name: &str) -> Leaf {
    let share = Share::of_site(name).expect("a valid name");
    Leaf {
        name: name.into(),
        hub: "cloud".into(),
        share,
        labels: BTreeMap::new(),
        added_wall_ms: 1,
        alike: false,
        metering: Metering::default(),
    }
}
