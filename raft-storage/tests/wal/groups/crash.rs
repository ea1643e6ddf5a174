//! Random histories, with restarts and power cuts.

use kontiki_testkit::disk::SimDisk;
use rand::RngExt;

use super::world::World;
use crate::model::{create, open_strictly, random};

#[test]
fn random_histories_match_the_model() {
    for seed in 0..6 {
        println!("seed {seed}");
        let (mut random, mut disk) = (random(seed), SimDisk::new());
        let (mut wal, mut world) = (create(&disk), World::default());
        for step in 0..250 {
            world.random_call(if step < 10 * seed { 0 } else { 8 }, &mut random).persist(&mut wal);
            world.check(&wal, &disk);
            if random.random_ratio(1, 25) {
                if random.random() {
                    wal.close().expect("a healthy disk");
                }
                disk = disk.power_cut(step);
                let (opened, recovered) = open_strictly(&disk).expect("no damage");
                assert_eq!(World::read(&opened, &recovered), world);
                wal = opened;
            }
        }
    }
}

/// Covers the conversion, removals, new segments and collection.
#[test]
fn acknowledged_writes_survive_a_power_cut_at_every_operation_and_during_recovery() {
    let (mut random, disk) = (random(1), SimDisk::new());
    let (mut wal, mut world) = (create(&disk), World::default());
    let mut cuts = 0;
    for step in 0..45 {
        let before = world.clone();
        disk.keep_history();
        world.random_call(if step < 12 { 0 } else { 4 }, &mut random).persist(&mut wal);
        let operations = disk.history();
        let last = operations.len() - 1;
        for (moment, image) in operations.into_iter().enumerate() {
            cuts += 1;
            println!("step {step}, operation {moment}");
            // A killed process leaves its unsynced writes visible.
            let left = SimDisk::from_image(match cuts % 16 {
                0 => image,
                _ => image.after_power_cut(cuts),
            });
            let allowed = if moment == last { [&world, &world] } else { [&before, &world] };
            recovers(&left, allowed, cuts % 16 == 0);
        }
    }
    assert!(cuts > 300, "{cuts}");
}

/// Checks that the log opens in an allowed state, and keeps that state after a power cut.
pub fn recovers(disk: &SimDisk, allowed: [&World; 2], with_cuts: bool) {
    let open = |disk: &SimDisk| {
        let (wal, recovered) = open_strictly(disk).unwrap_or_else(|error| panic!("{error}"));
        let found = World::read(&wal, &recovered);
        assert!(allowed.contains(&&found), "{found:?}");
        found
    };
    disk.keep_history();
    let found = open(disk);
    if with_cuts {
        for (seed, image) in (0..).zip(disk.history()) {
            open(&SimDisk::from_image(image.after_power_cut(seed)));
        }
        assert_eq!(open(&disk.power_cut(1)), found);
    }
}
