//! Plays each lesson and uses each control in Chromium. If `KONTIKI_PICTURES` names a directory,
//! saves a picture of each view there: light, dark and on a phone.

use std::path::Path;

use base64::Engine;
use kontiki_harness::browser::Browser;
use kontiki_harness::poll;

use crate::{MARKUP, Server, saved_failure};

const ARROW_RIGHT: &str = "\u{e014}";
const HOME: &str = "\u{e011}";
const ENTER: &str = "\u{e007}";

struct Page {
    browser: Browser,
    home: String,
}

#[test]
#[ignore = "slow: starts a browser"]
fn the_page_works() {
    let Some(browser) = Browser::start() else { return };
    let failure = saved_failure();
    let server = Server::start(&["open", failure.to_str().expect("UTF-8")]);
    browser.resize(1366, 800);
    browser.open(&server.url);
    let page = Page { browser, home: format!("http://127.0.0.1:{}/", server.port) };
    page.failure(&failure);
    page.lessons();
    page.lesson_links();
    page.sandbox();
    page.messages_and_partitions();
    page.time_and_links();
    page.comparison();
    assert_eq!(page.browser.errors(), [""; 0]);
}

impl Page {
    fn failure(&self, file: &Path) {
        self.expect("#failure", &format!("{MARKUP} is full"));
        self.expect("#events li:first-child", "failure: an invariant");
        self.expect("#rows", MARKUP);
        self.expect("[data-node='2'].node", "paused");
        assert_eq!(self.browser.texts(".link.cut").len(), 2);
        self.picture("failure");
        self.click("#show-diagram");
        // The page loses its access to the frame when the diagram has replaced the blank one.
        self.until("document.querySelector('#diagram').contentDocument === null");
        self.browser.enter_frame(Some(0));
        self.expect("#violation", &format!("{MARKUP} is full"));
        self.expect("#figures", "1 election won");
        self.browser.enter_frame(None);
        self.picture("diagram");
        self.click("#show-diagram");
        self.browser.press("#file", file.with_extension("html").to_str().expect("UTF-8"));
        self.expect("#message", "neither a saved failure nor a trace");
        self.click("#dismiss");
        self.browser.press("#file", file.to_str().expect("UTF-8"));
        self.until("location.hash.endsWith('file=1')");
    }

    /// Always guesses the first choice.
    fn lessons(&self) {
        self.click("[data-to=lesson]");
        let layout = self.layout();
        let mut right = Vec::new();
        for (lesson, parts) in (1..).zip([2, 2, 2, 3, 4, 2, 2]) {
            for part in 1..=parts {
                self.expect("#progress", &format!("Lesson {lesson}, question {part} of {parts}"));
                if (lesson, part) == (6, 1) {
                    self.click("#lesson-timeout [value='150']");
                    self.until("document.querySelector('#explore').href.includes('timeout%3D150')");
                }
                self.skip("watch");
                assert_eq!(self.browser.texts("#result"), [""], "the answer is hidden");
                self.picture(&format!("lesson-{lesson}-{part}-question"));
                self.browser.press("#choices button", ENTER);
                self.skip("run");
                self.picture(&format!("lesson-{lesson}-{part}-answer"));
                assert_eq!(self.browser.texts("#choices [data-tone=good]").len(), 1);
                let is_right = self.browser.texts("#result")[0].starts_with("Right.");
                right.extend(is_right.then_some((lesson, part)));
                assert_eq!(self.layout(), layout, "nothing moves");
                self.click("#continue");
            }
        }
        assert_eq!(right, [(3, 1), (5, 2), (6, 2), (7, 2)]);
        self.expect("[data-for=sandbox]", "Sandbox");
        self.click("[data-to=lesson]");
        self.click("#contents :nth-child(4)");
        self.click("#explore");
        assert!(self.hash().contains("write+N1+z"), "{}", self.hash());
    }

    fn lesson_links(&self) {
        self.open("#lesson=1&part=2&at=2390");
        assert_eq!(self.browser.texts("#choices :focus"), [""; 0], "no answer looks chosen");
        self.browser.press("#continue", ENTER);
        assert_eq!(self.browser.texts("#choices :focus"), ["It leads again"]);
        self.click("#choices :nth-child(3)");
        self.skip("run");
        let second_click = "new MouseEvent('click', { detail: 2 })";
        self.browser.evaluate(&format!(
            "document.querySelector('#continue').dispatchEvent({second_click})"
        ));
        self.settle();
        assert_eq!(self.browser.texts("#progress"), ["Lesson 1, question 2 of 2"]);
        self.click("#share");
        let link = self.hash();
        self.open(&link);
        assert_eq!(self.browser.texts("#clock"), ["2.700 s"]);
        self.expect("#result", "Right.");
        let mut votes = self.browser.texts(".node .vote");
        assert_eq!(votes.remove(1), "abstains");
        assert!(votes[0].starts_with("voted") && votes[0] == votes[1], "{votes:?}");
    }

    fn sandbox(&self) {
        self.open("#view=sandbox&scene=nodes=4;20 campaign N1&at=300");
        let act = |button: &str, event: &str| {
            self.click(button);
            self.wait_ms(100);
            self.expect("#events", event);
        };
        self.browser.fill("#command", &format!("x={}", "1".repeat(39)));
        self.click("#write");
        assert_eq!(self.browser.texts("#message"), ["the text must have 1 to 40 characters"]);
        assert_eq!(self.browser.texts("button:focus"), [""; 0], "space plays");
        self.browser.fill("#command", &format!("{MARKUP}=7"));
        act("#write", &format!("write {MARKUP}=7 on N1: executed"));
        self.click("#chosen [data-node='1']");
        act("#read", "on N2: returns 7");
        act("#transfer", "N2 leads term 2");
        act("#add", "add N5: executed");
        self.click(".node[data-node='2']");
        act("#slow", "the disk of N3 takes 200 ms more");
        act("#work", "the disk of N3 is repaired");
        act("#pause", "N3 is paused");
        act("#resume", "N3 resumes");
        act("#resume", "resume N3: not executed, the node is not paused");
        self.click("#peer [value='N3>N4 N4>N3']");
        for (button, cut) in [("#cut", 1), ("#mend", 0), ("#isolate", 4), ("#heal", 0)] {
            self.click(button);
            assert_eq!(self.browser.texts(".link.cut").len(), cut, "{button}");
        }
        for (button, role) in [("#crash", "down"), ("#restart", "follower"), ("#power", "down")] {
            self.click(button);
            self.expect("[data-node='2'] .role", role);
        }
        act("#crash", "crash N3: not executed, the node is down");
        act("#remove", "remove N3: executed");
        self.click("#chosen [data-node='3']");
        act("#remove", "N4 is removed");
        self.expect("[data-node='3'] .role", "removed");
        self.browser.fill("[name=nodes]", "7");
        self.browser.fill("[name=timeout]", "300");
        self.browser.fill("[name=seed]", "9");
        self.click("[name=prevote]");
        self.click("[name=checkquorum]");
        self.browser.fill("[name=latency]", "8");
        self.click("[name=fencing]");
        // At this speed the scene outlasts the test, so it cannot stop by itself.
        self.click("#speed [value='0.005']");
        self.click("#reset");
        self.expect("#chosen", "N7");
        assert!(
            self.hash()
                .ends_with("300+seed%3D9+latency%3D8+prevote%3Doff+checkquorum%3Doff+fencing%3Don")
        );
        self.click("#play");
        self.expect("#play", "Play");
        self.click("#speed [value='1']");
        self.click("#play");
        self.expect("#events", "leads term");
        self.click("#next");
        self.picture("sandbox");
    }

    /// Rebuilds the split vote of lesson 2, and the partition of lesson 5.
    fn messages_and_partitions(&self) {
        let scene = "nodes=5 latency=20 prevote=off checkquorum=off;10 campaign N1;300 power N1";
        self.open(&format!("#view=sandbox&scene={scene}&at=400"));
        self.click("#chosen [data-node='2']");
        self.click("#peer [value='N3>N4']");
        self.click("#cut");
        self.click("#campaign");
        self.click("#chosen [data-node='4']");
        self.click("#campaign");
        self.wait_ms(8);
        let chosen = || self.browser.evaluate("document.querySelector('#flight :checked').text");
        self.click(".flight:last-child");
        assert_eq!(chosen(), "N5 → N4: vote?");
        self.click("#flight :nth-child(6)");
        assert_eq!(chosen(), "N5 → N2: vote?");
        self.expect("#content", "Term 2: RequestVote, my log ends with entry 2 of term 1.");
        self.picture("sandbox-message");
        self.click("#drop");
        self.wait_ms(40);
        self.expect("#events", "message 1 on N5 → N2 is dropped");
        let votes = ["voted N1", "voted N3", "2 of 5 votes", "voted N5", "2 of 5 votes"];
        self.browser.wait_for(".node .vote", &votes);
        self.expect("#events", "N3 refuses to vote for N5: it has no vote left in term 2");
        assert!(!self.browser.texts("#events")[0].contains("N2 refuses"), "N2 has one request");

        self.open("#view=sandbox&scene=nodes=5;20 campaign N1&at=300");
        self.click("#store");
        self.click("#split");
        self.expect("#message", "mark the nodes of one side");
        self.click("#side [value=N1]");
        self.click("#side [value=N2]");
        self.click("#split");
        self.expect("#events", "split N1 N2 | N3 N4 N5");
        assert_eq!(self.browser.texts(".link.cut").len(), 6);
        self.wait_ms(100);
        self.expect(".database", "x=1");
        self.click("#side [value=N3]");
        self.click("#split");
        self.expect("#events", "split N1 N2 N3 | N4 N5");
        assert_eq!(self.browser.texts(".link.cut").len(), 6, "the first partition is healed");

        for tabs in [&["sandbox"][..], &["lesson", "sandbox"][..]] {
            for tab in tabs {
                self.click(&format!("[data-to={tab}]"));
            }
            self.expect("#events", "split N1 N2 | N3 N4 N5");
        }
    }

    fn time_and_links(&self) {
        self.open("#view=sandbox&at=117");
        self.expect(".node[data-node='0']", "candidate1 of 5 votes"); // The others are on their way.
        self.open("#view=sandbox&scene=;20 campaign N1;300 write N1 x=1;400 crash N2&at=303");
        self.browser.wait_for(".flight text", &["append", "append"]);
        self.click("#back");
        self.expect("#clock", "0.300 s");
        self.browser.press("#events", ARROW_RIGHT);
        self.expect("#events", "N1 commits up to 3");
        self.click("#write");
        self.click("#next");
        self.click("#share");
        let (link, events) = (self.hash(), self.browser.texts("#events"));
        assert!(!link.contains("crash"), "a step in the past replaces the future");
        self.browser.press("#time", HOME);
        self.browser.wait_for("#events", &[""]);
        self.open(&link);
        assert_eq!(self.browser.texts("#events"), events);

        for (link, message) in [
            ("#view=sandbox&scene=;1 <b> N1", "invalid step `1 <b> N1`"),
            (&format!("#view=sandbox&scene={}", "x".repeat(9000)), "longer than 8000 bytes"),
            ("#lesson=8", "no lesson 8"),
            ("#view=sandbox&at=abc", "`at` is not a valid number"),
        ] {
            self.open(link);
            self.expect("#message", message);
        }
    }

    fn comparison(&self) {
        self.click("[data-to=compare]");
        self.click("#failures :nth-child(3)");
        self.browser.wait_for("#results dl > :first-child dd", &["N2", "N2", "no leader"]);
        self.expect("#results .kinds", "30 pre-vote");
        self.click("#failures :nth-child(5)");
        self.picture("compare");
        let colour = || self.browser.evaluate("getComputedStyle(document.body).backgroundColor");
        let light = colour();
        self.click("#theme");
        self.open("#view=compare");
        assert_ne!(colour(), light);
        self.click("#watch");
        self.browser.resize(360, 740);
        assert_eq!(self.browser.evaluate("document.documentElement.scrollWidth <= 360"), true);

        self.open("#view=sandbox&scene=;20 campaign N1;200 crash N2&at=300");
        self.browser.evaluate("document.documentElement.style.fontSize = '30px'");
        let tabs = "[...document.querySelectorAll('header nav a')]";
        self.until(&format!("{tabs}.every(tab => tab.getBoundingClientRect().right <= 360)"));
        self.until("getComputedStyle(document.querySelector('#rows .down')).opacity === '1'");
    }

    /// Ends a phase of a lesson at once, unless it has ended by itself.
    fn skip(&self, phase: &str) {
        let is_in_phase = format!("document.querySelector('#choices[data-phase={phase}]')");
        self.browser
            .evaluate(&format!("{is_in_phase} && document.querySelector('#continue').click()"));
    }

    fn wait_ms(&self, ms: u64) {
        let change = format!("it => (it.valueAsNumber += {ms}, it.oninput())");
        self.browser.evaluate(&format!("[document.querySelector('#time')].forEach({change})"));
    }

    fn open(&self, hash: &str) {
        self.browser.open("about:blank");
        self.browser.open(&format!("{}{hash}", self.home));
        self.settle();
    }

    fn click(&self, selector: &str) {
        self.browser.click(selector);
        self.settle();
    }

    /// Waits until the page has handled its events and has no request in flight.
    fn settle(&self) {
        self.until("document.body.ariaBusy === 'false'");
    }

    fn until(&self, condition: &str) {
        poll(|| (self.browser.evaluate(condition) == true).then_some(())).expect(condition);
    }

    #[track_caller]
    fn expect(&self, selector: &str, text: &str) {
        let has = || self.browser.texts(selector).concat().contains(text).then_some(());
        assert!(poll(has).is_some(), "{selector} lacks {text:?}: {:?}", self.browser.texts("body"));
    }

    fn hash(&self) -> String {
        self.browser.evaluate("location.hash").as_str().expect("a text").to_owned()
    }

    fn layout(&self) -> serde_json::Value {
        let boxes = "[...document.querySelectorAll('#theatre > *, #play, #time')]";
        self.browser.evaluate(&format!("{boxes}.map(it => it.getBoundingClientRect().toJSON())"))
    }

    fn picture(&self, name: &str) {
        let Some(dir) = std::env::var_os("KONTIKI_PICTURES") else { return };
        self.browser.evaluate("document.activeElement.blur()");
        for (variant, scheme, width) in
            [("phone", "light", 390), ("dark", "dark", 1366), ("light", "light", 1366)]
        {
            self.browser.prefer(scheme);
            self.browser.resize(width, 800);
            self.settle();
            let png = base64::prelude::BASE64_STANDARD.decode(self.browser.screenshot());
            let path = Path::new(&dir).join(format!("{name}-{variant}.png"));
            std::fs::write(path, png.expect("Base64")).expect("the directory is writable");
        }
    }
}
