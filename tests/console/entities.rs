//! An operator looks at one entity, and retries its failed message.

use outpost::Node;

use super::{assert_accessible, signed_in, visit};
use crate::embedding::entities::{COUNTER, Order};

#[e2e]
async fn the_state_of_a_key_is_shown_and_a_message_is_retried_and_deleted() {
    let node = Node::builder().temporary().entities(COUNTER).start().await.unwrap();
    for order in [Order::Add(42), Order::Ring(3_600_000)] {
        node.client().tell(COUNTER, "a", &order).await.unwrap();
    }
    node.client().publish("count/a", "<img src=x id=injected>").await.unwrap();
    let browser = signed_in(node.http_address().unwrap()).await;
    visit(&browser, "entities").await;
    browser.shows("td", "<img src=x").await;
    assert_eq!(browser.run("return document.querySelector('#injected') === null"), true);
    browser.type_into("Key", "a").await;
    browser.press("Show").await;
    browser.shows("body", "\"sum\": 42").await;
    browser.shows("td", "bell").await;
    assert_accessible(&browser);

    browser.press("Retry all").await;
    browser.shows("body", "Trying 1 message again.").await;
    browser.press("Delete").await;
    browser.confirm();
    browser.shows("body", "No messages that are set aside.").await;
    node.stop().await;
}
