//! Settings of a machine that only a namespace can provide: a name with several addresses, and a mount option.
#![cfg(target_os = "linux")]

use std::time::Duration;

use kontiki::kontiki_storage::{Access, Disk, RealDisk};
use kontiki_client::{Client, Timeouts};

use crate::kit::namespace::{run, run_in_namespaces};
use crate::kit::{Cluster, until};

#[test]
#[ignore = "slow"]
fn a_client_leaves_the_first_address_of_a_name_if_that_node_hangs() {
    run_in_namespaces(
        "machines::a_client_leaves_the_first_address_of_a_name_if_that_node_hangs",
        async {
            let mut cluster = Cluster::plan("one name");
            let hosts = "127.0.1.1 store.test\n127.0.1.2 store.test\n127.0.1.3 store.test\n";
            for (name, text) in [("hosts", hosts), ("host.conf", "multi on\n")] {
                let file = cluster.dir().join(name).display().to_string();
                std::fs::write(&file, text).expect("written");
                run("mount", &["--bind", &file, &format!("/etc/{name}")])?;
            }
            for (number, node) in (1..).zip(&mut cluster.nodes) {
                node.serve.host = format!("127.0.1.{number}");
                node.serve.client_port = 2379;
            }
            cluster.set_initial_cluster();
            cluster.launch(&[]).await;
            let timeouts = Timeouts { command: Duration::from_secs(30), ..Timeouts::default() };
            let client = Client::new(vec!["store.test:2379".parse().expect("valid")], timeouts);
            let answering =
                async || client.status().await.ok()?.header.map(|header| header.member_id);
            let first = until("an answer", answering).await;
            let at = cluster.ids().await.iter().position(|id| *id == first).expect("a member");
            cluster.nodes[at].pause();
            assert_ne!(answering().await.expect("another node answers"), first);
            Ok(())
        },
    );
}

#[test]
fn the_scrub_reads_the_device_of_a_file_system_that_journals_its_data() {
    run_in_namespaces(
        "machines::the_scrub_reads_the_device_of_a_file_system_that_journals_its_data",
        async {
            let dir = tempfile::tempdir().expect("a directory");
            let [image, disk] =
                ["image", "disk"].map(|name| dir.path().join(name).display().to_string());
            run("mkdir", &[&disk])?;
            run("mkfs.ext4", &["-q", "-b", "4096", &image, "32M"])?;
            let mount = || run("mount", &["-o", "loop,data=journal", &image, &disk]);
            let file = dir.path().join("disk/file");
            mount()?;
            std::fs::write(&file, [7; 1 << 16]).expect("written");
            run("umount", &[&disk])?;
            mount()?;
            let from_devices = || {
                let counts = std::fs::read_to_string("/proc/thread-self/io")
                    .map_err(|error| error.to_string())?;
                let count = counts
                    .lines()
                    .find_map(|line| line.strip_prefix("read_bytes: ")?.parse::<u64>().ok());
                count.ok_or_else(|| "the kernel counts no reads".to_owned())
            };
            let scrub = || {
                std::fs::read(&file).expect("it is in the cache now");
                let before = from_devices()?;
                let read = RealDisk
                    .open(&file, Access::Read)
                    .and_then(|file| file.read_from_device(&mut vec![0; 1 << 16], 0));
                from_devices().map(|after| (read.ok(), after - before))
            };
            // The first run may also load its own code from a device.
            scrub()?;
            assert_eq!(scrub()?, (Some(1 << 16), 1 << 16));
            run("umount", &[&disk])
        },
    );
}
