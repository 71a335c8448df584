//! Rows of leaves, and the frames of their links.

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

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
    let (mut dice, row) = (ChaCha8Rng::seed_from_u64(7), site("site-7").encode());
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
        PeerFrame::StateHello { feed_seq: 0 },
        PeerFrame::StateComplete,
        PeerFrame::Barrier { number: 1 },
        PeerFrame::RuleRoles(Bytes::new()),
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
    let (digest, labels) = (String::new(), BTreeMap::new());
    let open =
        Enrolment { prefix: shop(), digest, count: 2, until_wall_ms: 10, labels, alike: false };
    assert_eq!(open.admit("shop-1", 1, 9), Ok(()));
    for name in ["shop", "shop-", "shops-1", "cloud-1"] {
        assert_eq!(open.admit(name, 0, 0), Err(EnrolError::OtherName(shop())));
    }
    assert_eq!(open.admit("shop-1", 1, 10), Err(EnrolError::Expired(shop())));
    assert_eq!(open.admit("shop-1", 2, 9), Err(EnrolError::UsedUp(shop(), 2)));
}

fn site(name: &str) -> Leaf {
    let share = Share::of_site(name).expect("a valid name");
    Leaf {
        name: name.into(),
        hub: "cloud".into(),
        share,
        labels: BTreeMap::new(),
        added_wall_ms: 1,
        alike: false,
    }
}
