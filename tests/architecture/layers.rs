//! The order of the layers in the engine, the host, the driver, the transport, the log, the server and the store.

use std::fs;

use crate::{root, sources};

/// A folder whose modules are layers.
struct Layers {
    /// The source directory of the crate.
    source: &'static str,
    /// The path of the folder. Empty for the root of the crate.
    folder: &'static str,
    /// The layers from the top. A layer may use those after it.
    order: &'static [&'static str],
    /// The items that layers may name in the folder's own file, because it exports them from the bottom.
    exported: &'static [&'static str],
}

const ENGINE: Layers = Layers {
    source: "src",
    folder: "",
    // The first two only export the items of others.
    order: &[
        "machine",
        "tables",
        "outbox",
        "replay",
        "start",
        "admin",
        "admission",
        "scrub",
        "host",
        "saved",
        "aborts",
        "database",
        "app",
        "handle",
        "engine",
        "peers",
        "status",
        "error",
        "clock",
        "sync",
    ],
    exported: &[],
};

const HOST: Layers = Layers {
    source: "src",
    folder: "host",
    order: &[
        "api",
        "service",
        "placement",
        "backup",
        "remote",
        "groups",
        "replicas",
        "transfer",
        "table",
        "cluster",
        "messages",
        "files",
        "error",
    ],
    exported: &[],
};

const START: Layers = Layers {
    source: "src",
    folder: "start",
    order: &[
        "builder",
        "open",
        "opened",
        "provisional",
        "request",
        "addresses",
        "metadata",
        "connect",
        "explain",
        "facts",
        "directory",
        "log",
        "archive",
        "disaster",
        "unused",
        "listen",
        "servers",
        "plan",
        "settings",
        "own_log",
        "own_transport",
        "encryption",
        "causes",
        "called",
        "import",
        "disabled",
    ],
    exported: &[],
};

const DRIVER: Layers = Layers {
    source: "raft-driver/src",
    folder: "",
    order: &[
        "start",
        "host",
        "trace",
        "applier",
        "driver",
        "clock",
        "app",
        "tables",
        "timers",
        "sessions",
        "life",
        "transfer",
        "snapshot",
        "source_reader",
        "waiters",
        "machine",
        "outcome",
        "panics",
        "format",
        "codec",
        "threshold",
    ],
    exported: &["RequestResult"],
};

const APP: Layers = in_driver(
    "app",
    &[
        "listing",
        "replica",
        "copies",
        "snapshot",
        "group",
        "supervisor",
        "any",
        "outside",
        "command",
        "entry",
        "contract",
    ],
    &["App"],
);

/// The order within the layers of the driver and of its `app`.
const DRIVER_LAYERS: [Layers; 4] = [
    in_driver("app/copies", &["savepoint", "standby", "surveys", "steps", "pauses"], &[]),
    in_driver("app/group", &["relays", "registry", "keys"], &[]),
    in_driver("app/entry", &["skip_vote", "registration", "key"], &[]),
    Layers {
        source: "values/src",
        folder: "",
        order: &[
            "survey",
            "reading",
            "round_trip",
            "diff",
            "digest",
            "tokens",
            "codec",
            "threshold",
        ],
        exported: &[],
    },
];

const fn in_driver(
    folder: &'static str,
    order: &'static [&'static str],
    exported: &'static [&'static str],
) -> Layers {
    Layers { source: DRIVER.source, folder, order, exported }
}

const TRANSPORT: Layers = Layers {
    source: "raft-grpc/src",
    folder: "",
    order: &[
        "internal",
        "transport",
        "services",
        "handshake",
        "peers",
        "net",
        "protocol",
        "config",
        "stats",
        "log_limit",
    ],
    exported: &[],
};

const LOG: Layers = Layers {
    source: "raft-storage/src",
    folder: "",
    order: &[
        "internal",
        "applied",
        "retained",
        "backup",
        "wal",
        "repair",
        "logs",
        "snapshots",
        "files",
        "format",
        "error",
        "options",
        "disk",
    ],
    exported: &[],
};

const SERVER: Layers = Layers {
    source: "server/member/src",
    folder: "server",
    order: &["routing", "api", "node", "observe", "net", "error"],
    exported: &["ServeError"],
};

const STORE: Layers = in_store(
    "store",
    &["handles", "background", "requests", "snapshot", "state", "disk", "model", "error"],
);

/// The order within the layers of the store.
const STORE_LAYERS: [Layers; 5] = [
    in_store("store/handles", &["glance", "holders", "transfers", "writer", "reader", "hash"]),
    in_store("store/background", &["flusher", "summary", "meter", "sweep", "flush"]),
    in_store(
        "store/requests",
        &["apply", "authorize", "validate", "view", "txn", "leasing", "write", "range"],
    ),
    in_store(
        "store/disk",
        &[
            "tables",
            "catalog",
            "merger",
            "table",
            "schedule",
            "merge",
            "folder",
            "manifest",
            "seal",
            "directory",
            "queue",
            "levels",
            "runs",
            "settings",
        ],
    ),
    in_store("store/model", &["mark", "lease", "alarm", "auth", "span", "format", "options"]),
];

const fn in_store(folder: &'static str, order: &'static [&'static str]) -> Layers {
    Layers { source: "server/store/src", folder, order, exported: &[] }
}

#[test]
fn layers_use_only_those_below() {
    for layers in
        [ENGINE, START, HOST, TRANSPORT, LOG, SERVER, STORE].into_iter().chain(STORE_LAYERS)
    {
        check(layers.source, layers.folder, |module, text| match module {
            ["lib"] | ["store", "tests", ..] => Vec::new(),
            _ => layers.upward_paths(module, text),
        });
    }
}

/// The order has no ties, so this also rules out a cycle, such as one between `app` and `tables`.
#[test]
fn the_layers_of_the_driver_use_only_those_below() {
    for layers in [DRIVER, APP].into_iter().chain(DRIVER_LAYERS) {
        check(layers.source, layers.folder, |module, text| match module {
            ["lib"] | ["app", "tests", ..] => Vec::new(),
            _ => layers.upward_paths(module, text),
        });
    }
}

#[test]
fn an_app_has_at_most_twelve_modules_at_its_top() {
    let folder = root().join(APP.source).join(APP.folder);
    let mut modules = sources(&folder);
    modules.retain(|file| file.parent() == Some(&folder));
    assert!(modules.len() <= 12, "move some of these into a layer: {modules:?}");
}

/// An unbiased `select!` chooses with a generator that no seed controls.
#[test]
fn the_engine_and_the_transport_select_in_a_fixed_order() {
    for source in ["src", "raft-grpc/src"] {
        check(source, "", |_, text| {
            let is_unbiased = |it: &&[&str]| it[..2] == ["select", "!"] && it[3] != "biased";
            tokens(text)
                .windows(4)
                .filter(is_unbiased)
                .map(|_| "select! without `biased;`".to_owned())
                .collect()
        });
    }
}

/// Fails if `forbidden` finds something in a module below this directory of a crate's source.
fn check(source: &str, below: &str, forbidden: impl Fn(&[&str], &str) -> Vec<String>) {
    let source = root().join(source);
    let mut wrong = Vec::new();
    for file in sources(&source.join(below)) {
        let module = file.strip_prefix(&source).expect("a file below").with_extension("");
        let module: Vec<&str> = module.iter().filter_map(|name| name.to_str()).collect();
        let text = fs::read_to_string(&file).expect("source files are UTF-8");
        let paths = forbidden(&module, &text).into_iter();
        wrong.extend(paths.map(|path| format!("{} must not use {path}", file.display())));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn upward_paths_are_found_in_every_spelling() {
    let api = &["server::api"][..];
    for (code, expected) in [
        ("use crate::server::api::Api;", api),
        ("fn f() { crate::server::api::kv::run_read(g) }", api),
        ("use crate::server::{net::{a, b}, api as upper, ServeError};", api),
        ("use crate::{\n    store::Store,\n    server::{observe, api::*},\n};", api),
        ("use super::super::api::Api;", api),
        ("use self::super::{backend, super::routing};", &["server::routing"]),
        ("mod tests { fn f() {} use super::super::super::api; } use super::api;", api),
        ("use crate::server::run;", &["server::run"]),
        ("use crate::server::*;", &["server::*"]),
        ("use crate::server;", &["server"]),
        ("use crate::server::{self as top};", &["server"]),
        ("mod tests { use super::super::api; }", &[]),
        ("pub(super) fn f() {} // crate::server::api", &[]),
        ("pub(in crate::server) fn f() {}", &[]),
    ] {
        assert_eq!(SERVER.upward_paths(&["server", "node", "lessor"], code), expected, "{code}");
    }
}

impl Layers {
    /// Returns the items above its layer that the text of a module names.
    fn upward_paths(&self, module: &[&str], text: &str) -> Vec<String> {
        let folder = &Vec::from_iter(self.folder.split_terminator('/'))[..];
        let name = module[folder.len()];
        let layer = self.order.iter().position(|layer| *layer == name);
        let allowed = &self.order[layer.unwrap_or_else(|| panic!("{name} is no layer"))..];
        let is_upward = |path: &Vec<&str>| match path.strip_prefix(folder) {
            Some([]) => true,
            Some([item, ..]) => !allowed.contains(item) && !self.exported.contains(item),
            None => false,
        };
        let paths = paths(module, &tokens(text)).into_iter().filter(is_upward);
        paths.map(|path| path[..path.len().min(folder.len() + 1)].join("::")).collect()
    }
}

/// Splits code without its comments into words and single signs.
fn tokens(text: &str) -> Vec<&str> {
    let is_sign = |it: char| !it.is_alphanumeric() && it != '_';
    let lines = text.lines().filter_map(|line| line.split("//").next());
    let pieces = lines.flat_map(|line| line.split_inclusive(is_sign));
    let split = pieces.map(|it| it.split_at(it.trim_end_matches(is_sign).len()));
    split.flat_map(<[&str; 2]>::from).filter(|token| !token.trim().is_empty()).collect()
}

/// Returns the paths that begin with `crate` or `super`, from the root of the crate.
fn paths<'a>(module: &[&'a str], mut tokens: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    // For each open brace, the name of the module that it begins, if any.
    let mut braces: Vec<Option<&str>> = Vec::new();
    while let [first, rest @ ..] = tokens {
        tokens = match (*first, rest) {
            ("crate" | "super" | "self", [":", ":", ..]) => {
                let here = module.iter().chain(braces.iter().flatten()).copied().collect();
                follow(here, tokens, &mut found)
            }
            ("(", ["in", rest @ ..]) => &rest[rest.iter().position(|it| *it == ")").unwrap_or(0)..],
            ("mod", [name, "{", rest @ ..]) => {
                braces.push(Some(name));
                rest
            }
            ("{", _) => {
                braces.push(None);
                rest
            }
            ("}", _) => {
                braces.pop();
                rest
            }
            _ => rest,
        };
    }
    found
}

/// Follows a path or a group of paths from the module `path`. Returns the tokens after it.
fn follow<'a, 't>(
    mut path: Vec<&'a str>,
    tokens: &'t [&'a str],
    found: &mut Vec<Vec<&'a str>>,
) -> &'t [&'a str] {
    let [first, rest @ ..] = tokens else { return tokens };
    match *first {
        "{" => {
            let mut rest = rest;
            loop {
                rest = match rest {
                    [] => return rest,
                    ["}", rest @ ..] => return rest,
                    [",", rest @ ..] | ["as", _, rest @ ..] => rest,
                    _ => follow(path.clone(), rest, found),
                };
            }
        }
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" => {}
        name => path.push(name),
    }
    if let [":", ":", rest @ ..] = rest {
        return follow(path, rest, found);
    }
    found.push(path);
    rest
}
