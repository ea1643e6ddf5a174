//! The state that the nodes of a scene replicate: a map of texts, changed by `key=value`.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};

use kontiki_core::{Entry, Index, Payload};
use kontiki_driver::StateMachine;

#[derive(Default)]
pub struct Map {
    pub values: BTreeMap<String, String>,
    applied: Index,
}

impl StateMachine for Map {
    type Response = ();
    type Error = serde_json::Error;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<()>) -> Result<(), Self::Error> {
        for entry in entries {
            self.applied = entry.index;
            let Payload::Command(command) = &entry.payload else { continue };
            if let Some((key, value)) = String::from_utf8_lossy(command).split_once('=') {
                self.values.insert(key.trim().to_owned(), value.trim().to_owned());
            }
            responses.push(());
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
        Ok(Box::new(Cursor::new(serde_json::to_vec(&self.values)?)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Self::Error> {
        *self = Self { values: serde_json::from_reader(state)?, applied };
        Ok(())
    }
}
