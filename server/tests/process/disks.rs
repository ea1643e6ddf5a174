//! Full and stalled disks.

use std::path::Path;
use std::time::{Duration, Instant};

use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use rustix::fs::FallocateFlags;

use crate::files::bytes_below;
use crate::kit::namespace::{Disk, run_in_namespaces};
use crate::kit::{Cluster, ELECTION_MS, Load};

const WRITERS: usize = 3;
/// The size of the disk, enough for the log segments and the store.
const SIZE: &str = "400m";
const STALL: Duration = Duration::from_millis(1000);

/// Starts a cluster whose first node has its data on a new disk.
async fn on_disk(
    make: impl Fn(&Path) -> Result<Disk, String>,
    flags: &[&str],
) -> Result<(Cluster, Disk), String> {
    let mut cluster = Cluster::plan("disks");
    let mount = cluster.dir().join("disk");
    let disk = make(&mount)?;
    // The data directory is the mount point, so the log file of the node is on another disk.
    cluster.nodes[0].serve.data_dir.clone_from(&mount);
    cluster.launch(flags).await;
    // The disk comes last, so that it is dropped and thawed first: a process that waits for a frozen
    // disk cannot be killed.
    Ok((cluster, disk))
}

/// ```text
/// n1      leads ─ disk full ─ exits with an error ── space is freed ─ restarts and catches up
/// others                      elect a leader and continue
/// ```
/// The second round does the same with a follower.
#[test]
#[ignore = "slow"]
fn a_node_with_a_full_disk_exits_and_recovers() {
    run_in_namespaces("disks::a_node_with_a_full_disk_exits_and_recovers", async {
        let make = |at: &Path| Disk::small(at, SIZE);
        let (mut cluster, _disk) = on_disk(make, &["--snapshot-count=100000000"]).await?;
        let mount = cluster.dir().join("disk");
        for leads in [true, false] {
            cluster.make_leader(usize::from(!leads)).await;
            let load = Load::start(&format!("leads {leads}"), &cluster.endpoints(), WRITERS);
            load.wait_for_writes(20).await;
            let began = Instant::now();
            let ballast = fill(&mount);
            let large_writes = write_large_values(&cluster);
            let node = &mut cluster.nodes[0];
            assert_eq!(node.wait_for_exit(), Some(1), "{}", node.last_lines(5));
            let message = node.last_lines(1);
            assert!(
                message.starts_with("error: ") && message.contains("No space left"),
                "{message}"
            );
            large_writes.abort();
            load.wait_for_writes(50).await;
            println!("{message}\nthe longest time without a write: {:?}", load.longest_gap(began));

            std::fs::remove_file(ballast).expect("removed");
            cluster.nodes[0].start();
            cluster.leader().await;
            cluster.assert_stored(&load.stop().await).await;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn a_defragmentation_without_space_deletes_its_copy() {
    run_in_namespaces("disks::a_defragmentation_without_space_deletes_its_copy", async {
        let (cluster, _disk) = on_disk(|at| Disk::small(at, SIZE), &[]).await?;
        let (mount, mut client) = (cluster.dir().join("disk"), cluster.client(0));
        for number in 0..8 {
            // Random data, because it cannot be compressed.
            let mut value = vec![0; 1 << 20];
            Pcg64Mcg::seed_from_u64(number).fill_bytes(&mut value);
            client.put_with_retry(&number.to_string(), value).await;
        }
        client.0.defragment().await.expect("there is space");
        let free =
            || rustix::fs::statvfs(&mount).map(|it| it.f_bavail * it.f_frsize).expect("read");
        let ballast = std::fs::File::create(mount.join("ballast")).expect("created");
        let before = bytes_below(&mount.join("store"));
        // The first defragmentation ends halfway, and the second one does not begin.
        for left in [36 << 20, 4 << 20] {
            let end = ballast.metadata().expect("a file").len();
            rustix::fs::fallocate(&ballast, FallocateFlags::empty(), end, free() - left)
                .expect("allocated");
            let error = client.0.defragment().await.expect_err("there is no space").to_string();
            assert!(error.contains("No space left on device (os error 28); free some"), "{error}");
            assert_eq!(bytes_below(&mount.join("store")) >> 20, before >> 20, "MiB");
        }
        client.put_with_retry("small", "write").await;
        ballast.set_len(0).expect("truncated");
        client.0.defragment().await.expect("there is space again");
        assert_eq!(cluster.converged().await.len(), 9);
        Ok(())
    });
}

/// Writes a file until the disk is full.
fn fill(mount: &Path) -> std::path::PathBuf {
    use std::io::Write;
    let ballast = mount.join("ballast");
    let mut file = std::fs::File::create(&ballast).expect("created");
    let block = vec![1; 64 << 10];
    while file.write_all(&block).is_ok() {}
    ballast
}

/// Writes large values until it is aborted, to use up the preallocated log space.
fn write_large_values(cluster: &Cluster) -> tokio::task::JoinHandle<()> {
    let mut client = cluster.client(1).within(Duration::from_secs(2));
    tokio::spawn(async move {
        for number in 0..u64::MAX {
            let value = vec![number as u8; 512 << 10];
            let _ = client.put(&format!("large/{}", number % 4), value).await;
        }
    })
}

/// ```text
/// n1      leads ─ disk stalls ─ gives up leadership ───────── disk resumes ─ catches up
/// others                        elect a leader and continue
/// ```
/// The second round does the same with a follower.
#[test]
#[ignore = "slow"]
fn a_node_with_a_stalled_disk_gives_up_leadership_and_recovers() {
    run_in_namespaces(
        "disks::a_node_with_a_stalled_disk_gives_up_leadership_and_recovers",
        async {
            let stall = format!("--disk-stall-timeout={}", STALL.as_millis());
            let make = |at: &Path| Disk::freezable(at, SIZE);
            let (cluster, mut disk) = on_disk(make, &[&stall]).await?;
            for leads in [true, false] {
                cluster.make_leader(usize::from(!leads)).await;
                let load = Load::start(&format!("leads {leads}"), &cluster.endpoints(), WRITERS);
                load.wait_for_writes(20).await;
                let began = Instant::now();
                disk.freeze().expect("the disk can be frozen");
                load.wait_for_writes(50).await;
                let leader = cluster.leader_among(&[1, 2]).await;
                let gap = load.longest_gap(began);
                assert_ne!(leader, 0);
                println!("leader: {leads}; the longest time without a write: {gap:?}");
                let bound = STALL + Duration::from_millis(10 * ELECTION_MS);
                assert!(gap < bound, "{gap:?}: it did not give up leadership within {bound:?}");
                tokio::time::sleep(2 * STALL).await;
                let stalled = cluster.client(0).status().await.expect("a local response");
                println!("errors in its status: {:?}", stalled.errors);

                disk.thaw();
                cluster.leader().await;
                cluster.assert_stored(&load.stop().await).await;
            }
            Ok(())
        },
    );
}
