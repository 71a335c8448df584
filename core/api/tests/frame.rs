//! Calls and pages. These tests stand apart from the code, so that the schemas are compiled only once.

use outpost_api::console::{StreamMessages, TailQuery};
use outpost_api::shadows::{GetShadowHistory, HistoryQuery, UpdateShadow};
use outpost_api::{PAGE_DEFAULT, Page, Paging, Route as _};

#[test]
fn values_are_encoded_and_keep_the_order_of_their_fields() {
    let query = HistoryQuery { thing: "a&b=c".to_owned(), name: None, limit: Some(2) };
    let target = GetShadowHistory::call().query(&query).request.target;
    assert_eq!(target, "/api/v1/shadow/history?thing=a%26b%3Dc&limit=2");
    assert_eq!(UpdateShadow::call().at("{a}/b").request.target, "/things/%7Ba%7D%2Fb/shadow");
    let query = TailQuery { filter: vec!["a/#".to_owned(), "+".to_owned()] };
    let target = StreamMessages::call().query(&query).request.target;
    assert_eq!(target, "/api/v1/tail?filter=a%2F%23&filter=%2B");
}

#[test]
fn the_last_page_has_no_next_even_when_it_is_full() {
    let paging = Paging::new(None, Some(2), 10).unwrap();
    let cut = |items: std::ops::Range<u8>| paging.cut(items, u8::to_string);
    assert_eq!(cut(1..4), Page { items: vec![1, 2], next: Some("2".to_owned()) });
    assert_eq!(cut(3..5), Page { items: vec![3, 4], next: None });
}

#[test]
fn a_limit_outside_its_range_is_refused() {
    assert_eq!(Paging::new(None, None, 1_000).unwrap().limit, PAGE_DEFAULT);
    assert_eq!(Paging::new(None, Some(0), 10), Err("limit is 1 to 10, not 0".to_owned()));
    assert!(Paging::new(None, Some(11), 10).is_err());
}
