//! The rollout of `deploy/kubernetes.yaml`, with a script in place of `kubectl`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use saphyr::{LoadableYamlNode, Yaml};

use super::DEPLOY;
use super::pods::MANIFEST;
use crate::kit::run_to_end;

/// Keeps a file with the uid of each pod, and the name of the unready pod in `down`. An evicted pod
/// is replaced at once, and becomes ready when the pods are listed for the second time.
const KUBECTL: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
case $* in
  "--namespace=trial get pods "*)
    if [ -e seen ]; then rm -f down seen; elif [ -e down ]; then touch seen; fi
    for pod in kontiki-?; do echo "trial $pod $(cat "$pod")"; done ;;
  "--namespace=trial create --raw /api/v1/namespaces/trial/pods/"*/eviction*)
    pod=$(basename "$(dirname "$4")")
    grep -qF "\"uid\":\"$(cat "$pod")\"" || exit 1
    if [ -e down ] && [ "$(cat down)" != "$pod" ]; then exit 1; fi
    rm -f seen
    echo new >"$pod"
    echo "$pod" | tee down >>evicted ;;
  "--namespace=trial get poddisruptionbudget kontiki" | "--namespace=trial wait "*) ;;
  *) echo "unexpected: $*" >>evicted ;;
esac
"#;

#[test]
fn kubernetes_restarts_no_pod_by_itself_and_spreads_them_over_zones() {
    let documents = Yaml::load_from_str(MANIFEST).expect("YAML");
    let spec =
        |kind| &documents.iter().find(|it| it["kind"].as_str() == Some(kind)).expect(kind)["spec"];
    let (set, budget) = (spec("StatefulSet"), spec("PodDisruptionBudget"));
    // A rolling update of parallel pods ignores both the budget and unready pods with lower numbers.
    assert_eq!(set["updateStrategy"]["type"].as_str(), Some("OnDelete"));
    assert_eq!(budget["maxUnavailable"].as_integer(), Some(1));
    assert_eq!(budget["selector"], set["selector"]);
    let spread = &set["template"]["spec"]["topologySpreadConstraints"][0];
    assert_eq!(spread["topologyKey"].as_str(), Some("topology.kubernetes.io/zone"));
    assert_eq!(spread["labelSelector"], set["selector"]);
}

#[test]
fn a_rollout_evicts_each_pod_once_and_begins_with_one_that_is_down() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("written");
    write("kubectl", KUBECTL);
    fs::set_permissions(dir.path().join("kubectl"), PermissionsExt::from_mode(0o755)).expect("set");
    for pod in ["kontiki-0", "kontiki-1", "kontiki-2"] {
        write(pod, "old");
    }
    write("down", "kontiki-1");

    let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").expect("a PATH"));
    let mut rollout = kontiki_harness::command(format!("{DEPLOY}/kontiki-rollout"));
    rollout.arg("--namespace=trial").env("PATH", path).env("KONTIKI_ROLLOUT_INTERVAL", "0");
    run_to_end(&mut rollout).succeeded();
    let evicted = fs::read_to_string(dir.path().join("evicted")).expect("evictions");
    assert_eq!(evicted, "kontiki-1\nkontiki-0\nkontiki-2\n");
}
