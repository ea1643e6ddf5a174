//! Runs the test program as a node of Kontiki's store, because cargo builds no binaries of other
//! packages.

use std::path::Path;

use kontiki_harness::{Program, Serve};
use kontiki_server::config::{ServeConfig, Settings};

/// The prefix of the argument with the configuration file. The test runner takes that argument for
/// a filter, which matches no test.
const CONFIG_FILE: &str = "config-file=";

/// Returns the flags of a new cluster of Kontiki, and writes its configuration files to `dir`.
pub(crate) fn kontiki_cluster(dir: &Path, count: usize) -> Vec<Serve> {
    let program = Program::Other(std::env::current_exe().expect("this program"));
    let mut nodes = Serve::cluster(&program, dir, count);
    for node in &mut nodes {
        let settings = [
            ("name", node.name.clone()),
            ("data-dir", node.data_dir.display().to_string()),
            ("listen-client-urls", format!("http://{}", node.endpoint())),
            ("listen-peer-urls", node.peer_url()),
            ("initial-cluster", node.members.clone()),
        ];
        let file = node.data_dir.with_extension("toml");
        let lines = settings.map(|(name, value)| format!("{name} = '{value}'\n"));
        std::fs::write(&file, lines.concat()).expect("written");
        node.extra_args = ["--exact", "node::run", "--nocapture"].map(str::to_owned).into();
        node.extra_args.push(format!("{CONFIG_FILE}{}", file.display()));
    }
    nodes
}

/// Runs the store in a process of [`kontiki_cluster`], and does nothing otherwise.
#[tokio::test]
async fn run() {
    let argument = std::env::args().next_back().unwrap_or_default();
    let Some(file) = argument.strip_prefix(CONFIG_FILE) else { return };
    let settings = Settings::from_file(Path::new(file)).expect("a valid file");
    let config = ServeConfig::resolve(settings).expect("valid settings");
    kontiki_server::server::run(config, std::future::pending()).await.expect("the store runs");
}
