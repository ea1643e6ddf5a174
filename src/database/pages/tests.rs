//! The pages on a simulated disk, as redb uses them.

use std::collections::BTreeSet;

use kontiki_storage::{Access, Disk};
use kontiki_testkit::disk::SimDisk;
use redb::{BackendError, StorageBackend};

use super::*;
use crate::database::file::Health;

const FILE: &str = "/data/pages";

fn backend(disk: &SimDisk, pages: Pages) -> Backend {
    let health = Health::new(Arc::new(disk.clone()), FILE.into(), Arc::default());
    Backend { pages: Arc::new(pages), health }
}

/// Returns a file whose header leads to page 1.
fn create(disk: &SimDisk) -> Backend {
    disk.create_dir("/data".as_ref()).expect("created");
    let file = disk.create(FILE.as_ref()).expect("created");
    disk.sync_dir("/data".as_ref()).expect("synced");
    let backend = backend(disk, Pages::create(file, 7));
    backend.set_len(4 * PAGE).expect("resized");
    commit(&backend, 1).expect("durable");
    backend
}

fn open(disk: &SimDisk) -> Result<Pages, Fault> {
    Pages::open(disk.open(FILE.as_ref(), Access::ReadWrite)?, 7)
}

/// Fills a page with its number, and names it in the header.
fn commit(backend: &Backend, number: u8) -> Result<(), BackendError> {
    backend.write(u64::from(number) * PAGE, &[number; PAGE_BYTES])?;
    backend.write(0, &[number])?;
    backend.sync_data()
}

/// Returns the last byte of the page that the header names.
fn committed(disk: &SimDisk) -> Result<u8, Fault> {
    let pages = open(disk)?;
    let number = pages.writer.lock().header[0];
    let mut page = [0; PAGE_BYTES];
    pages.read_page(number.into(), &mut page)?;
    Ok(page[PAGE_BYTES - 1])
}

fn read(backend: &Backend, offset: u64, len: usize) -> Result<Vec<u8>, BackendError> {
    let mut bytes = vec![9; len];
    backend.read(offset, &mut bytes).map(|()| bytes)
}

fn scrub(pages: &Pages) -> Result<(), Fault> {
    let mut next = Some(0);
    while let Some(first) = next {
        next = pages.scrub(first)?;
    }
    Ok(())
}

#[test]
fn a_power_cut_never_leaves_a_header_without_its_pages() {
    let mut found = BTreeSet::new();
    for seed in 0..600 {
        let disk = SimDisk::new();
        let backend = create(&disk);
        disk.cut_after(seed % 6);
        let is_durable = commit(&backend, 2).is_ok();
        let page =
            committed(&disk.power_cut(seed)).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        found.insert((is_durable, page));
    }
    assert_eq!(found, [(false, 1), (false, 2), (true, 2)].into());
}

#[test]
fn a_header_is_refused_once_its_pages_may_have_been_reused() {
    let disk = SimDisk::new();
    let backend = create(&disk);
    let old_header = backend.pages.writer.lock().sector.clone();
    let with_old_header = |number| {
        commit(&backend, number).expect("durable");
        write_full(&*backend.pages.file, &old_header, 0).expect("written");
        committed(&disk)
    };
    assert_eq!(with_old_header(2).expect("a crash leaves the same"), 1);
    let fault = with_old_header(3).expect_err("two commits behind");
    assert!(fault.to_string().contains("newer than its header"), "{fault}");
}

#[test]
fn any_bytes_can_be_read_and_new_space_is_zeros_also_after_a_restart() {
    let disk = SimDisk::new();
    let first = create(&disk);
    commit(&first, 3).expect("durable");
    first.set_len(2 * PAGE).expect("shrunk");
    first.set_len(1100 * PAGE).expect("grown");
    first.write(2, &[5, 6]).expect("written");
    first.sync_data().expect("durable");
    for backend in [first, backend(&disk, open(&disk).expect("opened"))] {
        assert_eq!(backend.len().expect("known"), 1100 * PAGE);
        assert_eq!(read(&backend, 1, 4).expect("read"), [0, 5, 6, 0]);
        assert_eq!(read(&backend, PAGE - 2, 4).expect("read"), [0, 0, 1, 1]);
        let new = read(&backend, 2 * PAGE, 1098 * PAGE_BYTES).expect("read");
        assert!(new.iter().all(|byte| *byte == 0));
    }
    read(&backend(&disk, open(&disk).expect("opened")), 1100 * PAGE - 1, 2).expect_err("beyond");
}

#[test]
fn an_access_that_cannot_be_stored_safely_is_refused_with_a_remedy() {
    type Access = fn(&Backend) -> Result<(), BackendError>;
    let accesses: [Access; 4] = [
        |backend| backend.write(PAGE, &[1; 512]),
        |backend| backend.write(PAGE + 1, &[1; PAGE_BYTES]),
        |backend| backend.write(0, &[1; 512]),
        |backend| backend.set_len(PAGE + 1),
    ];
    for access in accesses {
        let disk = SimDisk::new();
        let error = access(&create(&disk)).expect_err("refused").to_string();
        assert!(error.contains("cargo update redb"), "{error}");
        assert_eq!(committed(&disk).expect("intact"), 1);
    }
    create(&SimDisk::new()).write(0, &[0; 2 * PAGE_BYTES]).expect("padding can be written");
}

#[test]
fn an_unchanged_page_is_written_once_in_each_run() {
    let disk = SimDisk::new();
    let writes = |backend: &Backend, byte| {
        let before = disk.operations();
        backend.write(PAGE, &[byte; PAGE_BYTES]).expect("written");
        disk.operations() - before
    };
    let first = create(&disk);
    assert_eq!([1, 2, 2].map(|byte| writes(&first, byte)), [0, 1, 0]);
    first.sync_data().expect("durable");
    let second = backend(&disk, open(&disk).expect("opened"));
    read(&second, PAGE, PAGE_BYTES).expect("read");
    assert_eq!(writes(&second, 2), 1, "after a failed sync, only the cache may have it");
}

#[test]
fn scrubbing_finds_a_bad_sector_behind_the_cache_unless_its_page_is_unused() {
    for (offset, is_used) in [(0, true), (PAGE, true), (offset_of(1), true), (offset_of(3), false)]
    {
        let disk = SimDisk::new();
        let backend = create(&disk);
        scrub(&backend.pages).expect("intact");
        disk.make_unreadable(FILE.as_ref(), offset);
        assert_eq!(committed(&disk).expect("the cache has it"), 1);
        assert_eq!(matches!(scrub(&backend.pages), Err(Fault::Damaged(_))), is_used, "{offset}");
        let rebooted = committed(&disk.power_cut(0));
        assert_eq!(matches!(rebooted, Err(Fault::Damaged(_))), is_used, "{offset}");
    }
}
