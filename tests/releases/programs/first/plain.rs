//! A state machine without sessions. The parent module imports its names, whose paths have changed.
//!
//! Recorded directories depend on this type, so do not change it.

use std::error::Error;
use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex};

use super::{Entry, Index, Payload, StateMachine};

#[derive(Clone, Default)]
pub(crate) struct Plain {
    /// One line for each command: its position and its name.
    pub(crate) lines: Arc<Mutex<Vec<String>>>,
    applied: u64,
}

impl StateMachine for Plain {
    type Response = String;
    type Error = Box<dyn Error>;

    fn applied(&self) -> Index {
        Index(self.applied)
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<String>) -> Result<(), Self::Error> {
        let mut lines = self.lines.lock().expect("no panic");
        for entry in entries {
            if let Payload::Command(name) = &entry.payload {
                let line = format!("{} {}", lines.len(), str::from_utf8(name)?);
                lines.push(line.clone());
                responses.push(line);
            }
            self.applied = entry.index.0;
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
        Ok(Box::new(Cursor::new(self.lines.lock().expect("no panic").join("\n"))))
    }

    fn restore(&mut self, applied: Index, snapshot: &mut dyn Read) -> Result<(), Self::Error> {
        let text = io::read_to_string(snapshot)?;
        *self.lines.lock().expect("no panic") = text.lines().map(str::to_owned).collect();
        self.applied = applied.0;
        Ok(())
    }
}
