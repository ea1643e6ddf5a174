//! The [documents](engines_documents) as an `App`.

use bytes::Bytes;
use engines_documents::Document;
use kontiki::{App, Context};
use serde::{Deserialize, Serialize};

use crate::Counting;

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Archive(engines_documents::Archive);

impl App for Archive {
    type Command = Document;
    type Response = Result<Document, String>;

    fn apply(&mut self, _: &Context, document: Document) -> Self::Response {
        self.0.store(document)
    }
}

impl Counting for Archive {
    fn command(text: Bytes) -> Document {
        Document::new(text.len())
    }

    fn count(&self) -> u64 {
        self.0.text_bytes()
    }
}
