//! An operator starts, pauses, resumes and undoes a rollout, whose devices send hostile texts.

use outpost_node::Hooks;
use serde_json::json;

use super::{assert_accessible, signed_in, visit};
use crate::firmware::rollouts::plant::{Plant, Pump, offered};
use crate::support::browser::{Browser, ENTER, TAB};
use crate::support::node::TestNode;

const NAMES: [&str; 3] = ["<script>hit=1<!--", "\"><svg><img>", "__proto__"];
const DETAILS: &str = "</td><script>hit=1</script>";
const VERSION: &str = "<a href=javascript:hit=1>";

#[e2e]
async fn a_rollout_is_steered_from_its_page_and_texts_of_devices_stay_text() {
    let plant = Plant::new().await;
    let node = TestNode::start_with(|config| plant.configure(config), Hooks::default()).await;
    let pumps = Pump::many(node.http(), &NAMES).await;
    plant.add_releases(node.http()).await;
    let browser = signed_in(node.http()).await;
    visit(&browser, "rollouts").await;
    browser.shows("td", "model=P3").await;
    browser.type_into("Waves in percent", &format!("50{ENTER}")).await;
    browser.confirm();
    browser.shows(".notice", "end with 100").await;
    browser.type_into("Waves in percent", &format!("100{TAB}{TAB}1{ENTER}")).await;
    browser.confirm();
    browser.shows("h2", "Rollout os-2-0").await;

    browser.press("Pause rollout").await;
    browser.shows(".banner", "Paused by an operator.").await;
    assert_eq!(offered(&pumps).await, [""; 0]);
    browser.press("Resume rollout").await;
    browser.shows(".banner", "Wave 1 of 1 (100 %) is open").await;

    pumps[0].update("2.0").await;
    pumps[1].fail(DETAILS).await;
    pumps[1].state(json!({ "version": VERSION })).await;
    browser.shows(".banner.bad", "Stopped in wave 1 because 1 of 2 devices").await;
    for text in NAMES.into_iter().chain([DETAILS, VERSION]) {
        browser.shows("[aria-label=devices] td", text).await;
    }
    assert_only_text(&browser);
    assert_accessible(&browser);
    browser.press("Failed (1)").await;
    browser.until("document.querySelectorAll('[aria-label=devices] tbody tr').length == 1").await;

    browser.press("Resume rollout").await;
    browser.confirm();
    browser.shows(".banner", "is open").await;
    browser.press("Undo").await;
    browser.confirm();
    browser.shows("h2", "Rollout undo-os-2-0").await;
    pumps[0].update("1.0").await;

    visit(&browser, &format!("device?name={}&tab=updates", NAMES[1])).await;
    browser.shows("[data-tab=updates] td", DETAILS).await;
    assert_only_text(&browser);

    visit(&browser, &format!("rollouts?name={}", NAMES[0])).await;
    browser.shows(".banner", &format!("There is no rollout {}", NAMES[0])).await;
    assert_only_text(&browser);
    node.stop().await;
}

fn assert_only_text(browser: &Browser) {
    let foreign = "#root :is(script, img, svg, a:not([href^='#']))";
    let traces =
        browser.run(&format!("return ['hit' in window, document.querySelector({foreign:?})]"));
    assert_eq!((traces, browser.errors()), (json!([false, null]), Vec::new()));
}
