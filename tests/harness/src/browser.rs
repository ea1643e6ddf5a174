//! Headless Chromium, driven through `chromedriver` with the WebDriver protocol.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::requirements::find;
use crate::{Process, command, poll, ports, skip, web};

/// The flags that keep the browser from using a screen and from contacting anything but the page.
const FLAGS: [&str; 8] = [
    "--headless",
    "--hide-scrollbars",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
];

/// A browser with one tab and a new profile. Dropping it closes the browser.
#[derive(Debug)]
pub struct Browser {
    port: u16,
    /// The path of the WebDriver session.
    session: String,
    _driver: Process,
    /// Declared after the driver, so that it is removed after the driver has ended.
    _dir: TempDir,
}

impl Browser {
    /// Starts the `chromium` and the `chromedriver` in `PATH`. If one is missing, calls [`skip`]
    /// and returns `None`.
    pub fn start() -> Option<Self> {
        let (Some(chromium), Some(driver)) = (find("chromium"), find("chromedriver")) else {
            skip("chromium and chromedriver must be in PATH");
            return None;
        };
        let dir = tempfile::tempdir().expect("a directory");
        let port = ports::free(1)[0];
        let mut driver = command(driver);
        driver.arg(format!("--port={port}"));
        let driver = Process::spawn_logging(&mut driver, &dir.path().join("driver.log"));
        poll(|| web::connect(port).ok()).expect("chromedriver listens");

        let mut args = FLAGS.map(str::to_owned).to_vec();
        args.push(format!("--user-data-dir={}", dir.path().join("profile").display()));
        // Chromium refuses to start its sandbox as root.
        args.extend(rustix::process::geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        let wanted = json!({
            "goog:chromeOptions": { "binary": chromium, "args": args },
            "goog:loggingPrefs": { "browser": "SEVERE" },
        });
        let mut browser = Self { port, session: "/session".to_owned(), _driver: driver, _dir: dir };
        let created = browser.post("", &json!({ "capabilities": { "alwaysMatch": wanted } }));
        browser.session = format!("/session/{}", created["sessionId"].as_str().expect("an id"));
        Some(browser)
    }

    /// Loads a page.
    pub fn open(&self, url: &str) {
        self.post("/url", &json!({ "url": url }));
    }

    /// Returns the value of a JavaScript expression in the page.
    pub fn evaluate(&self, expression: &str) -> Value {
        self.post("/execute/sync", &json!({ "script": format!("return {expression}"), "args": [] }))
    }

    /// Returns the text of each visible element that matches a CSS selector.
    pub fn texts(&self, selector: &str) -> Vec<String> {
        let all = format!("[...document.querySelectorAll({})]", json!(selector));
        let texts = format!("{all}.filter(it => it.checkVisibility()).map(it => it.textContent)");
        serde_json::from_value(self.evaluate(&texts)).expect("a list of texts")
    }

    /// Waits until [`texts`](Self::texts) returns `expected`. Panics after
    /// [`DEADLINE`](crate::DEADLINE).
    #[track_caller]
    pub fn wait_for(&self, selector: &str, expected: &[&str]) {
        let found = poll(|| (self.texts(selector) == expected).then_some(()));
        assert!(found.is_some(), "{selector} is not {expected:?} in {:?}", self.texts("body"));
    }

    /// Replaces the text of an input field, key by key.
    pub fn fill(&self, selector: &str, text: &str) {
        self.post(&format!("{}/clear", self.element(selector)), &json!({}));
        self.press(selector, text);
    }

    /// Focuses an element and presses keys. For a file input, `keys` is the path to choose.
    pub fn press(&self, selector: &str, keys: &str) {
        self.post(&format!("{}/value", self.element(selector)), &json!({ "text": keys }));
    }

    /// Directs the following calls to the frame with this number, or to the page for `None`.
    pub fn enter_frame(&self, number: Option<u16>) {
        self.post("/frame", &json!({ "id": number }));
    }

    /// Clicks on an element.
    pub fn click(&self, selector: &str) {
        self.post(&format!("{}/click", self.element(selector)), &json!({}));
    }

    /// Sets the size of the page, in CSS pixels.
    pub fn resize(&self, width: u32, height: u32) {
        let params =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.devtools("Emulation.setDeviceMetricsOverride", &params);
    }

    /// Sets the colour scheme that the user prefers: `light` or `dark`.
    pub fn prefer(&self, scheme: &str) {
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        self.devtools("Emulation.setEmulatedMedia", &json!({ "features": features }));
    }

    /// Returns a picture of the whole page, as PNG in Base64.
    pub fn screenshot(&self) -> String {
        let shot =
            self.devtools("Page.captureScreenshot", &json!({ "captureBeyondViewport": true }));
        shot["data"].as_str().expect("a picture").to_owned()
    }

    /// Returns the errors of scripts and the violations of the content security policy since the last
    /// call. Failed requests are left out.
    pub fn errors(&self) -> Vec<String> {
        let log = self.post("/se/log", &json!({ "type": "browser" }));
        let errors = log.as_array().expect("a list").iter().filter(|it| it["source"] != "network");
        errors.map(|error| error["message"].to_string()).collect()
    }

    /// Returns the path of the first element that matches a CSS selector.
    fn element(&self, selector: &str) -> String {
        let found = self.post("/element", &json!({ "using": "css selector", "value": selector }));
        let id = found.as_object().and_then(|found| found.values().next()?.as_str());
        format!("/element/{}", id.expect("the id of an element"))
    }

    fn devtools(&self, command: &str, params: &Value) -> Value {
        self.post("/goog/cdp/execute", &json!({ "cmd": command, "params": params }))
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        let answer = self.send("POST", path, &body.to_string());
        let (status, text) = answer.unwrap_or_else(|error| panic!("{path} {body}: {error}"));
        assert_eq!(status, 200, "{path} {body}: {text}");
        serde_json::from_str::<Value>(&text).expect("JSON")["value"].take()
    }

    fn send(&self, method: &str, path: &str, body: &str) -> std::io::Result<(u16, String)> {
        let (session, len) = (&self.session, body.len());
        let head = format!("{method} {session}{path} HTTP/1.1\r\nhost: localhost");
        web::exchange_sized(self.port, &format!("{head}\r\ncontent-length: {len}\r\n\r\n{body}"))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Killing the driver would leave the browser running. Ignore errors: both may have ended.
        let _ = self.send("DELETE", "", "");
    }
}
