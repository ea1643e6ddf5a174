//! Three releases under load with one rollback, a backup, the loss of all disks, and a restore.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::json;

use crate::group::{ALL, Group};

/// Runs `change` while deposits of 1 go to all nodes in turn. Returns their number.
fn under_load(group: &Group, change: impl FnOnce(&dyn Fn())) -> u64 {
    let (is_done, deposits) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            for id in ALL.into_iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                group.ok(id, "deposit Anna 1");
                deposits.fetch_add(1, Ordering::Relaxed);
            }
        });
        let _ends_load = OnDrop(|| is_done.store(true, Ordering::Relaxed));
        change(&|| {
            let enough = deposits.load(Ordering::Relaxed) + 6;
            while deposits.load(Ordering::Relaxed) < enough && !load.is_finished() {
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        });
    });
    deposits.into_inner()
}

struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

#[test]
fn a_service_is_released_rolled_back_backed_up_and_restored() {
    let group = Group::new("first");
    let deposits = under_load(&group, |let_run| {
        for release in ["withdrawals", "first", "withdrawals", "lower-case-from-3"] {
            for id in ALL {
                let_run();
                group.restart(id, release);
            }
            group.snapshot(2);
        }
        let_run();
        group.ok(1, "activate 2");
        let_run();
    });
    group.assert_balances(&ALL, &json!({"Anna": deposits}));
    group.ok(3, "activate 3");
    group.ok(1, "deposit Anna 1");
    let backup = group.dir.path().join("backup");
    group.ok(2, &format!("backup {}", backup.display()));

    // The old group continues, with a later clock and a later fencing token.
    group.restart_all("lower-case-from-3");
    group.ok(1, "deposit lost 1");
    std::thread::sleep(std::time::Duration::from_millis(200));
    let now =
        || (group.ok(1, r#"execute "Time""#).as_u64(), group.ok(1, "status")["term"].as_u64());
    let (time, term) = now();
    for id in ALL {
        group.kill(id);
        std::fs::remove_dir_all(group.data_dir(id)).expect("removed");
    }
    for id in ALL {
        group.run(id, Path::new(env!("CARGO_BIN_EXE_bank")), "lower-case-from-3", Some(&backup));
    }
    group.ok(3, "deposit Anna 1");
    group.assert_balances(&ALL, &json!({"Anna": deposits, "anna": 2}));
    let restored = now();
    assert!(restored.0 > time && restored.1 > term, "{restored:?} after {:?}", (time, term));
}
