//! Runs the pods of `deploy/kubernetes.yaml` as processes, in place of Kubernetes.
//!
//! Each pod has a network namespace, a host name in `/etc/hosts`, and a directory as its volume. Its
//! commands and its environment come from the manifest.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kontiki_harness::Process;
use saphyr::{LoadableYamlNode, Yaml};
use tempfile::TempDir;

use super::DEPLOY;
use crate::kit::namespace::{Network, run};
use crate::kit::{Ran, eventually, program, run_to_end};

pub(super) const MANIFEST: &str = include_str!("../../../../deploy/kubernetes.yaml");
const NAMESPACE: &str = "trial";
/// The time after which a probe counts as failed.
const PROBE_MAX: Duration = Duration::from_secs(1);

/// The pods of the StatefulSet. Must be created within `run_in_namespaces`.
pub(super) struct Pods {
    /// True while the optional ConfigMap exists.
    pub is_founding: bool,
    processes: [Option<Process>; 3],
    /// The place of each pod in the network.
    places: [usize; 3],
    documents: Vec<Yaml<'static>>,
    network: Network,
    dir: TempDir,
}

impl Pods {
    pub async fn new() -> Result<Self, String> {
        let pods = Self {
            is_founding: false,
            processes: [None, None, None],
            places: [0, 1, 2],
            documents: Yaml::load_from_str(MANIFEST).expect("YAML"),
            network: Network::build(4).await?,
            dir: tempfile::tempdir().expect("a directory"),
        };
        let set = &pods.find("StatefulSet", "kontiki")["spec"];
        assert_eq!(set["replicas"].as_integer(), Some(3));
        pods.write_hosts();
        run("mount", &["--bind", &pods.path("hosts").display().to_string(), "/etc/hosts"])?;
        Ok(pods)
    }

    /// Runs the init container once.
    pub fn init(&self, pod: usize) -> Ran {
        run_to_end(&mut self.command(pod, &self.spec()["initContainers"][0]))
    }

    /// Runs the init container until it succeeds, and starts the main one.
    pub async fn start(&mut self, pod: usize) {
        eventually("the init container succeeds", async || {
            let ran = self.init(pod);
            print!("{}", ran.stderr);
            ran.code == Some(0)
        })
        .await;
        let mut command = self.command(pod, self.container());
        let log = self.path(&format!("{pod}.log"));
        self.processes[pod] = Some(Process::spawn_logging(&mut command, &log));
    }

    pub fn kill(&mut self, pod: usize) {
        self.processes[pod] = None;
    }

    /// Kills a pod and empties its volume.
    pub fn lose_volume(&mut self, pod: usize) {
        self.kill(pod);
        std::fs::remove_dir_all(self.path(&pod.to_string())).expect("a volume");
    }

    /// Gives a stopped pod the unused address, as a new pod gets another one.
    pub fn reschedule(&mut self, pod: usize) {
        self.places[pod] = (0..4).find(|place| !self.places.contains(place)).expect("a place");
        self.write_hosts();
    }

    /// Returns the address of a pod for clients, with the port of their service.
    pub fn endpoint(&self, pod: usize) -> String {
        let port = self.find("Service", "kontiki")["spec"]["ports"][0]["port"].as_integer();
        format!("{}:{}", self.host(pod), port.expect("a port"))
    }

    /// Returns true if a probe, such as `readinessProbe`, succeeds.
    pub fn passes(&self, pod: usize, probe: &str) -> bool {
        let get = &self.container()[probe]["httpGet"];
        let port = items(&self.container()["ports"]).find(|port| port["name"] == get["port"]);
        let port = port.and_then(|port| port["containerPort"].as_integer()).expect("a named port");
        let address = format!("{}:{port}", Network::host(self.places[pod]));
        let answer = TcpStream::connect(&address).and_then(|mut connection| {
            let request = format!("GET {} HTTP/1.0\r\nhost: {address}\r\n\r\n", text(&get["path"]));
            connection.set_read_timeout(Some(PROBE_MAX))?;
            std::io::Write::write_all(&mut connection, request.as_bytes())?;
            std::io::read_to_string(connection)
        });
        answer.is_ok_and(|answer| answer.split(' ').nth(1) == Some("200"))
    }

    fn command(&self, pod: usize, container: &Yaml<'_>) -> Command {
        let volume = self.path(&pod.to_string());
        std::fs::create_dir_all(volume.join("lost+found")).expect("a volume");
        let mut environment = self.environment(pod, container);
        let mount = text(&container["volumeMounts"][0]["mountPath"]);
        let data = environment.get_mut("KONTIKI_DATA_DIR").expect("a data directory");
        let inside = Path::new(data).strip_prefix(mount).expect("the data is on the volume");
        *data = volume.join(inside).display().to_string();

        let program = program();
        let binaries = program.path().parent().expect("a directory").display();
        let path = format!("{binaries}:{DEPLOY}:{}", std::env::var("PATH").expect("a PATH"));
        let target = format!("--target={}", self.network.holder(self.places[pod]));
        let mut command = kontiki_harness::command("nsenter");
        command.args([&target, "--net"]).args(items(&container["command"]).map(text));
        command.env_clear().envs(environment).env("PATH", path);
        command
    }

    /// Returns the variables of a container. Later ones replace earlier ones, and can use them.
    fn environment(&self, pod: usize, container: &Yaml<'_>) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::new();
        for source in items(&container["envFrom"]).map(|source| &source["configMapRef"]) {
            if text(&source["name"]) != "kontiki-founding" {
                let data = self.find("ConfigMap", text(&source["name"]))["data"].as_mapping();
                let pairs = data.expect("a mapping").iter();
                variables
                    .extend(pairs.map(|(name, value)| (text(name).into(), text(value).into())));
            } else if self.is_founding {
                variables.insert("KONTIKI_INITIAL_CLUSTER_STATE".to_owned(), "new".to_owned());
            } else {
                assert_eq!(source["optional"].as_bool(), Some(true));
            }
        }
        for variable in items(&container["env"]) {
            let value = match variable.as_mapping_get("value") {
                Some(value) => {
                    variables.iter().fold(text(value).to_owned(), |text, (name, value)| {
                        text.replace(&format!("$({name})"), value)
                    })
                }
                None => match text(&variable["valueFrom"]["fieldRef"]["fieldPath"]) {
                    "metadata.name" => format!("kontiki-{pod}"),
                    "metadata.namespace" => NAMESPACE.to_owned(),
                    other => panic!("unknown field {other}"),
                },
            };
            variables.insert(text(&variable["name"]).to_owned(), value);
        }
        variables
    }

    /// Returns the name that the headless service gives a pod.
    fn host(&self, pod: usize) -> String {
        let name = text(&self.find("StatefulSet", "kontiki")["spec"]["serviceName"]);
        let service = &self.find("Service", name)["spec"];
        assert_eq!(service["publishNotReadyAddresses"].as_bool(), Some(true));
        format!("kontiki-{pod}.{name}.{NAMESPACE}.svc")
    }

    fn write_hosts(&self) {
        let line = |pod: usize| format!("{} {}\n", Network::host(self.places[pod]), self.host(pod));
        std::fs::write(self.path("hosts"), [0, 1, 2].map(line).concat()).expect("written");
    }

    fn find(&self, kind: &str, name: &str) -> &Yaml<'static> {
        let is_it =
            |it: &&Yaml<'_>| text(&it["kind"]) == kind && text(&it["metadata"]["name"]) == name;
        self.documents.iter().find(is_it).unwrap_or_else(|| panic!("no {kind} {name}"))
    }

    fn spec(&self) -> &Yaml<'static> {
        &self.find("StatefulSet", "kontiki")["spec"]["template"]["spec"]
    }

    fn container(&self) -> &Yaml<'static> {
        &self.spec()["containers"][0]
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        for pod in (0..3).filter(|_| std::thread::panicking()) {
            let log = std::fs::read_to_string(self.path(&format!("{pod}.log")));
            println!("--- pod {pod}:\n{}", log.unwrap_or_default());
        }
    }
}

fn text<'a>(value: &'a Yaml<'_>) -> &'a str {
    value.as_str().unwrap_or_else(|| panic!("not text: {value:?}"))
}

fn items<'a, 'y>(list: &'a Yaml<'y>) -> impl Iterator<Item = &'a Yaml<'y>> {
    list.as_sequence().unwrap_or_else(|| panic!("not a list: {list:?}")).iter()
}
