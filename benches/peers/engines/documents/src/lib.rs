//! A service whose values are unlike the orders: a command stores a document with a long text, maps and
//! nested enums, and the response is that document. The documents differ in their structure.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::{Deserialize, Serialize};

const DOCUMENTS_MAX: u64 = 1000;

#[derive(Default, Serialize, Deserialize)]
pub struct Archive {
    documents: HashMap<u64, Document>,
    text_bytes: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Document {
    id: u64,
    text: String,
    labels: HashMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    score: Option<f64>,
    layout: Block,
}

#[derive(Clone, Serialize, Deserialize)]
enum Block {
    Rule,
    Heading(u8, String),
    Figure { source: Source, sizes: BTreeMap<u16, u32> },
    Section(Vec<Block>),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Source {
    Link { address: String },
    Upload { file: u64 },
}

impl Archive {
    pub fn store(&mut self, document: Document) -> Result<Document, String> {
        self.text_bytes += document.text.len() as u64;
        self.documents.insert(document.id % DOCUMENTS_MAX, document.clone());
        Ok(document)
    }

    /// Returns the bytes of the texts of all documents that were stored.
    pub fn text_bytes(&self) -> u64 {
        self.text_bytes
    }
}

impl Document {
    /// Returns a new document, with a text of this length.
    pub fn new(text_bytes: usize) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Relaxed);
        let label = |number| (format!("label-{number}"), format!("value-{}", id % 97));
        Self {
            id,
            text: "x".repeat(text_bytes),
            labels: (0..id % 7).map(label).collect(),
            score: id.is_multiple_of(3).then_some(id as f64 / 8.0),
            layout: Block::Section((0..1 + id % 5).map(|number| block(id + number, 2)).collect()),
        }
    }
}

/// Returns a block that `choice` selects, with at most `depth` levels of sections.
fn block(choice: u64, depth: u32) -> Block {
    let figure = |source| Block::Figure { source, sizes: [(320, 9_000), (1280, 140_000)].into() };
    match choice % 5 {
        0 if depth > 0 => Block::Section(vec![block(choice / 5, depth - 1), Block::Rule]),
        1 => Block::Heading(2, format!("Chapter {choice}")),
        2 => figure(Source::Link { address: format!("figures/{choice}.png") }),
        3 => figure(Source::Upload { file: choice }),
        _ => Block::Rule,
    }
}
