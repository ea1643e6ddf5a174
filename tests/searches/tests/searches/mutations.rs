//! The mutations fit the source code, so that the harnesses can search for them.

use std::path::Path;

use kontiki_searches::mutations;

#[test]
fn every_mutation_has_exactly_one_place_in_its_file() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    if let Err(problems) = mutations::sources(&root) {
        panic!("{problems}");
    }
}
