//! Catalogs whose checksum is right, and whose rows are not.

use kontiki_core::Index;
use kontiki_storage::{OpenError, verify_on};
use kontiki_testkit::disk::SimDisk;

use super::world::{Call, World, created, removed, replica, written};
use crate::model::{at, command, crc32c, create, dir, entries, hard, mark, try_open, voters};

const ROWS_OFFSET: usize = 72;

#[test]
#[ignore = "slow: changes each byte of a file"]
fn no_byte_in_the_rows_of_a_catalog_makes_a_reader_panic() {
    let disk = SimDisk::new();
    let (mut wal, kept, gone) = (create(&disk), replica(1, 0), replica(2, 0));
    let writes = [
        hard(4, Some(2), 3),
        entries((1..=3).map(|index| command(index, index, b"entry"))),
        mark(at(2, 2), at(1, 1), (Index(0), voters().into())),
    ];
    let changes = [created(kept), created(gone), removed(gone)];
    let call = Call::of(changes.into_iter().chain(writes.map(|write| written(kept, write))));
    World::default().persist(&mut wal, &call);
    wal.close().expect("closed");
    let paths = ["catalog.0", "catalog.1"].map(|name| dir().join(name));
    let (_, catalog) = disk.files().into_iter().find(|it| it.0 == paths[0]).expect("exists");

    let (mut opened, mut refused) = (0, 0);
    for offset in ROWS_OFFSET..catalog.len() - 4 {
        for mask in [0x01, 0x02, 0x80] {
            let mut bytes = catalog[..catalog.len() - 4].to_vec();
            bytes[offset] ^= mask;
            bytes.extend(crc32c(&bytes).to_le_bytes());
            let disk = SimDisk::from_image(disk.image());
            paths.iter().for_each(|path| disk.put_file(path, &bytes));
            println!("byte {offset} ^ {mask:#x}");
            verify_on(&disk, dir()).expect("a verdict");
            match try_open(&disk) {
                Ok((wal, _)) => opened += usize::from(!wal.saved_groups().replicas.is_empty()),
                Err(OpenError::VoteLost(_)) => refused += 1,
                Err(other) => panic!("{other}"),
            }
        }
    }
    assert!(opened > 0 && refused > 0, "{opened} opened, {refused} refused");
}
