//! A headless Chromium, driven by WebDriver.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::DEADLINE;
use super::outpost::Running;
use super::tools::{program, tool};

pub const TAB: char = '\u{e004}';
pub const ENTER: char = '\u{e007}';

/// Its commands block, so a story needs the multi-threaded runtime.
pub struct Browser {
    agent: ureq::Agent,
    url: String,
    _driver: Running,
    _profile: TempDir,
}

impl Browser {
    pub async fn start() -> Self {
        let profile = tempfile::tempdir().expect("a folder");
        let mut command = tool("chromedriver");
        // With port 0, chromedriver takes a free IPv6 port and exits when the same IPv4 port is in use.
        command
            .arg(format!("--port={}", super::port::free_port().port()))
            .env("TMPDIR", profile.path());
        let mut driver = Running::start(command);
        let line = driver.says("started successfully on port").await;
        let port = line.trim_end_matches('.').rsplit(' ').next().expect("a port");
        let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
        let agent = config.timeout_global(Some(4 * DEADLINE)).build().into();
        let url = format!("http://127.0.0.1:{port}/session");
        let mut browser = Self { agent, url, _driver: driver, _profile: profile };
        let session = browser.send("", &capabilities());
        browser.url.extend(["/", session["sessionId"].as_str().expect("an id")]);
        browser
    }

    pub fn open(&self, url: &str) {
        self.send("/url", &json!({ "url": url }));
    }

    /// Continues in a new tab, and returns its handle.
    pub fn open_tab(&self, url: &str) -> Value {
        let tab = self.send("/window/new", &json!({ "type": "tab" }));
        self.switch_to(&tab);
        self.open(url);
        tab
    }

    pub fn switch_to(&self, tab: &Value) {
        self.send("/window", tab);
    }

    pub fn close_tab(&self) {
        self.agent.delete(format!("{}/window", self.url)).call().expect("the driver runs");
    }

    /// Runs the body of a JavaScript function, and awaits its result.
    pub fn run(&self, script: &str) -> Value {
        self.send("/execute/sync", &json!({ "script": script, "args": [] }))
    }

    pub fn text(&self) -> String {
        self.run("return document.body.innerText").as_str().expect("a text").to_owned()
    }

    /// Waits until a JavaScript expression is true. The page may reload meanwhile.
    pub async fn until(&self, condition: &str) {
        let script = json!({ "script": format!("return Boolean({condition})"), "args": [] });
        let began = Instant::now();
        while self.try_send("/execute/sync", &script) != true {
            assert!(
                began.elapsed() < DEADLINE,
                "never {condition:.300}:\n{:.3000}\n{:?}",
                self.text(),
                self.errors()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits for an element that contains the text.
    pub async fn shows(&self, selector: &str, text: &str) {
        self.until(&element(selector, text)).await;
    }

    /// Focuses a link or button, and presses Enter.
    pub async fn press(&self, text: &str) {
        self.shows("a, button", text).await;
        self.run(&format!("{}.focus()", element("a, button", text)));
        self.keys(&ENTER.to_string());
    }

    /// Focuses the switch or field with this `aria-label`, types the keys over its text, and presses Enter.
    pub async fn press_labelled(&self, label: &str, keys: &str) {
        let found = format!("document.querySelector({})", json!(format!("[aria-label='{label}']")));
        self.until(&found).await;
        self.run(&format!("const control = {found}; control.focus(); control.select?.()"));
        self.keys(&format!("{keys}{ENTER}"));
    }

    pub async fn type_into(&self, label: &str, keys: &str) {
        self.shows("label", label).await;
        self.run(&format!(
            "const field = {}.control; field.focus(); field.select()",
            element("label", label)
        ));
        self.keys(keys);
    }

    pub fn keys(&self, keys: &str) {
        let stroke = |key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        let actions: Vec<Value> = keys.chars().flat_map(stroke).collect();
        self.send(
            "/actions",
            &json!({ "actions": [{ "type": "key", "id": "keys", "actions": actions }] }),
        );
    }

    /// Clicks a button with the mouse. A `count` of 2 is the second click of a double click.
    pub fn click(&self, text: &str, count: u32) {
        let place = self.run(&format!(
            "const button = {}; button.scrollIntoView({{ block: 'center' }});
             const {{ x, y }} = button.getBoundingClientRect(); return [x + 5, y + 5]",
            element("button", text)
        ));
        for kind in ["mousePressed", "mouseReleased"] {
            let params = json!({ "type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": count });
            self.send(
                "/goog/cdp/execute",
                &json!({ "cmd": "Input.dispatchMouseEvent", "params": params }),
            );
        }
    }

    pub fn confirm(&self) {
        self.send("/alert/accept", &json!({}));
    }

    pub fn emulate(&self, scheme: &str, width: u32) {
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        let screen =
            json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        for (name, params) in [("setEmulatedMedia", media), ("setDeviceMetricsOverride", screen)] {
            self.send(
                "/goog/cdp/execute",
                &json!({ "cmd": format!("Emulation.{name}"), "params": params }),
            );
        }
    }

    /// Exceptions and violations of the content policy since the last call.
    pub fn errors(&self) -> Vec<String> {
        let log = self.send("/se/log", &json!({ "type": "browser" }));
        let lines = log.as_array().expect("a list").iter();
        lines.filter(|line| line["source"] != "network").map(Value::to_string).collect()
    }

    fn send(&self, path: &str, body: &Value) -> Value {
        let value = self.try_send(path, body);
        assert!(value["error"].is_null(), "{path} {:.300}: {}", body.to_string(), value["message"]);
        value
    }

    fn try_send(&self, path: &str, body: &Value) -> Value {
        let answer = self.agent.post(format!("{}{path}", self.url)).send(body.to_string());
        let text = answer.expect("the driver runs").body_mut().read_to_string().expect("a body");
        serde_json::from_str::<Value>(&text).expect("JSON")["value"].take()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.agent.delete(&self.url).call();
    }
}

fn element(selector: &str, text: &str) -> String {
    let selector = json!(selector);
    let text = json!(text);
    format!(
        "[...document.querySelectorAll({selector})].find(it => it.textContent.includes({text}))"
    )
}

fn capabilities() -> Value {
    let binary = PathBuf::from(program("chromium").get_program());
    let args = [
        "--headless",
        "--no-sandbox", // root and containers have none
        "--no-proxy-server",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--remote-debugging-pipe", // the browser ends with its driver
        "--force-prefers-reduced-motion",
        "--window-size=1400,900",
        "--host-resolver-rules=MAP other.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost",
    ];
    json!({ "capabilities": { "alwaysMatch": {
        "goog:chromeOptions": { "binary": binary, "args": args },
        "goog:loggingPrefs": { "browser": "SEVERE" },
    } } })
}
