//! Tests of the `kontiki-bench` command, with small loads.

use std::sync::Mutex;

use kontiki_harness::{Ran, command};
use serde_json::Value;

fn bench(args: &[&str]) -> Ran {
    // A benchmark in a debug build needs the machine for itself.
    static MACHINE: Mutex<()> = Mutex::new(());
    let _machine = MACHINE.lock();
    let output = command(env!("CARGO_BIN_EXE_kontiki-bench")).args(args).output();
    output.expect("the binary runs").into()
}

/// Runs a benchmark of Kontiki alone, and returns its result.
fn measure(command: &[&str], sizes: &[&str]) -> Value {
    let ran = bench(&[command, &["--systems=kontiki", "--json"], sizes].concat());
    serde_json::from_str::<Value>(&ran.succeeded()).expect("it is JSON")[0].take()
}

/// Leases cannot be renewed without a leader. None may expire in the meantime.
#[test]
#[ignore = "slow"]
fn no_session_is_lost_when_the_leader_is_killed() {
    // The TTL leaves time for an election on a busy machine.
    let small = ["--sessions=40", "--ttl=12", "--clients=3", "--steady=5", "--after=20"];
    let result = measure(&["sessions"], &small);
    for (count, expected) in [("sessions", 40), ("lost", 0), ("keys_gone", 0)] {
        assert_eq!(result[count], expected, "{result:#}");
    }
    // Each session was renewed several times, without long interruptions.
    assert!(result["renewals_per_s"].as_f64() > Some(40.0 / 12.0), "{result:#}");
    assert!(result["longest_pause_s"].as_f64() < Some(12.0), "{result:#}");
}

/// A small store goes through the same operations as a large one.
#[test]
#[ignore = "slow"]
fn a_store_keeps_accepting_writes_during_maintenance() {
    check_maintenance(&["scale", "--rate=20"], 5);
}

#[test]
#[ignore = "slow"]
fn a_single_node_is_measured_without_a_new_member() {
    check_maintenance(&["scale", "--rate=20", "--single-node"], 4);
}

#[test]
fn a_learner_catches_up_while_clients_write() {
    let result = measure(&["catch-up"], &["--gigabytes=0.001"]);
    assert_eq!(result["keys"], 250, "{result:#}");
    assert_eq!(result["catch_up"]["puts"]["failed"], 0, "{result:#}");
    assert!(result["catch_up"]["puts"]["count"].as_u64() >= Some(20), "{result:#}");
}

#[test]
fn each_handover_is_measured() {
    let result = measure(&["handover"], &["--rounds=2"]);
    assert_eq!([&result["cases"][0]["count"], &result["cases"][1]["count"]], [2, 2], "{result:#}");
}

/// The run is too short to level off, so the exit code does not count.
#[test]
#[ignore = "slow"]
fn the_soak_measures_each_resource_in_each_quarter() {
    let ran =
        bench(&["soak", "--systems=kontiki", "--json", "--keys=32", "--sessions=2", "--rounds=1"]);
    let result = serde_json::from_str::<Value>(&ran.stdout).expect("it is JSON")[0].take();
    for quarter in 0..4 {
        for resource in ["database", "disk", "memory", "descriptors"] {
            assert!(result["quarters"][quarter]["peak"][resource].as_u64() > Some(0), "{result:#}");
        }
    }
}

fn check_maintenance(command: &[&str], expected_phases: usize) {
    let result = measure(command, &["--gigabytes=0.02", "--duration=1"]);
    assert_eq!(result["keys"], 4000, "{result:#}");
    let phases = result["phases"].as_array().expect("a list");
    assert_eq!(phases.len(), expected_phases, "{result:#}");
    for phase in phases {
        assert_eq!(phase["puts"]["failed"], 0, "{phase:#}");
        assert!(phase["puts"]["count"].as_u64() >= Some(20), "{phase:#}");
    }
}

#[test]
#[ignore = "slow"]
fn the_comparison_measures_each_outage_of_the_leader() {
    let small = ["--duration=0.2", "--warmup=0.1", "--key-space=10", "--outages=1"];
    let result = measure(&["compare"], &small);
    let memory = result["rss_of_cases"].as_array().expect("a list");
    assert_eq!(memory.iter().filter(|bytes| bytes.as_u64() > Some(1 << 20)).count(), 4);
    let gaps = result["gaps"].as_array().expect("a list");
    let outages: Vec<_> = gaps.iter().map(|gap| &gap["outage"]).collect();
    assert_eq!(outages, ["killed", "terminated", "frozen"]);
    // Followers wait half a second for a silent leader, so no writer can see a much shorter gap.
    for writers in ["fixed_rate_ms", "sequential_ms"] {
        assert!(gaps[2][writers].as_f64() > Some(300.0), "{result:#}");
    }
}

#[test]
fn rejects_invalid_arguments_with_a_reason() {
    for (args, expected) in [
        (&["put", "--clients=0"][..], "give a whole number above zero"),
        (&["put", "--duration=0"], "expected a positive number of seconds"),
        (&["sessions", "--systems=null"], "the null server has no sessions"),
        (&["leases", "--leases=0"], "give a whole number above zero"),
        (&["watch", "--systems=null"], "the null server has no sessions"),
        (&["scale", "--gigabytes=0"], "expected a positive number of gigabytes"),
        (&["scale", "--gigabytes=900000"], "this needs 5400003.2 GB of disk space"),
        (&["catch-up", "--gigabytes=900000"], "this needs 2250003.2 GB of disk space"),
        (&["get", "--endpoints=nowhere"], "the port is missing"),
    ] {
        bench(args).failed(2, expected);
    }
}
