//! Takes and restores the snapshots of a replica.
//!
//! **A replica takes no snapshot unless its state is known to be the group's**, because the
//! snapshot replaces the log. So it refuses while its digest is disputed or has diverged, while its
//! state is incomplete, and until its replay after a restart is verified. An *image* is a snapshot
//! without the rows of the tables.

use kontiki_values::codec::Reason;
use kontiki_values::survey::Survey;
use std::io::Read;
use std::mem;
use std::sync::Arc;

use kontiki_core::Index;

use super::runner::WeakView;
use super::{Executor, Replica};
use crate::app::any::{AnyApp, attach};
use crate::app::command::NEW_FIELD_ADVICE;
use crate::app::contract::host::Host;
use crate::app::copies::savepoint::Savepoint;
use crate::app::group::Phase;
use crate::app::snapshot::{Capture, Image, Metadata, later};
use crate::app::supervisor::Replacement;
use crate::app::supervisor::gate::{Claim, Closed};
use crate::format::Format;
use crate::tables::rows::Contents;
use crate::tables::stream;
use kontiki_values::codec::CodecError;

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Returns a snapshot.
    ///
    /// # Errors
    /// The state cannot be encoded, or is not known to be the group's. It must then not replace the
    /// log, from which another release can compute the right one.
    pub fn snapshot(&self) -> Result<Box<dyn Read + Send>, CodecError> {
        match self.admits(Claim::Snapshot) {
            Ok(()) if self.founding.is_none() => self.capture(self.group.format),
            Err(Closed::Disputed(reason) | Closed::Diverged(reason)) => {
                Err(CodecError::new(reason.to_string()))
            }
            _ => Err(CodecError::new("the state is not complete and verified yet".into())),
        }
    }

    pub(super) fn capture(&self, format: Format) -> Result<Box<dyn Read + Send>, CodecError> {
        let image = self.image(format, self.app.pauses.host.as_ref())?;
        let Some(rows) = &self.app.rows else { return Ok(image) };
        rows.check()?;
        Ok(stream::snapshot(image, rows))
    }

    /// Returns a snapshot without the rows. Reading it fails unless a restart would get all data.
    pub(super) fn image(
        &self,
        format: Format,
        threads: Option<&Arc<dyn Host>>,
    ) -> Result<Box<dyn Read + Send>, CodecError> {
        let mut group = self.group.clone();
        group.format = format;
        group.rejections = self.supervision().look(|supervisor| supervisor.rejections().clone());
        let metadata = Metadata {
            sessions: self.sessions.clone(),
            lists: self.shape_lists().clone(),
            group,
            first: self.first.digest.clone(),
            rows_offset: self.app.rows.as_ref().map_or(0, |rows| rows.size().offset()),
        };
        let capture = Capture {
            metadata: Some(Box::new(metadata)),
            host: threads.cloned(),
            findings: Arc::clone(self.findings()),
        };
        let Executor { savepoint, pauses, state, .. } = &self.app;
        if let Some(standby) = savepoint.standby() {
            let view = self.view.as_ref().and_then(WeakView::upgrade);
            return Ok(standby.snapshot(capture, view.expect("the caller has locked it")));
        }
        if let Some(host) = threads
            && let Some(copy) = state.copy_cheaply()
        {
            return Ok(capture.stream(copy, host));
        }
        let (encoded, _) =
            pauses.measure(|| capture.encode_in(pauses.scratch.take(), state.erased()));
        let encoded = Arc::new(encoded?);
        savepoint.offer(&encoded);
        Ok(later(move || encoded.checked()))
    }

    pub(in crate::app) fn restore(
        &mut self,
        applied: Index,
        image: Image,
    ) -> Result<(), CodecError> {
        self.install(applied, image, Replacement::Snapshot)?;
        self.applied = applied;
        self.fetched = Index::ZERO;
        Ok(())
    }

    /// Replaces the state, the sessions and the metadata by those at this index.
    pub(super) fn install(
        &mut self,
        index: Index,
        image: Image,
        replacement: Replacement,
    ) -> Result<(), CodecError> {
        let Image { sessions, mut group, state, survey, rows, normalised, added, .. } = image;
        self.findings().restore(normalised, &survey);
        self.replace_state(index, state, rows, &survey)?;
        self.warn_of_added(&added, &survey);
        let rejections = mem::take(&mut group.rejections);
        let is_founded = group.phase == Phase::Founded;
        self.tell(|supervisor| supervisor.on_replaced(index, replacement, rejections, is_founded));
        self.sessions = sessions;
        self.group = group;
        self.publish_shapes();
        self.founding = None;
        self.app.executed_at = index;
        self.copies.clear();
        self.is_news = true;
        self.note_timers();
        Ok(())
    }

    /// Warns if the next snapshot will have data in a field that the writer of the last one does not know.
    fn warn_of_added(&self, added: &[String], state: &Survey) {
        let paths = state.paths(&self.first.digest);
        if let Some(field) = added.iter().find(|path| paths.get(*path) == Some(&true)) {
            tracing::warn!(
                field,
                remedy = NEW_FIELD_ADVICE,
                "a new field has data, so the previous release may refuse the next snapshot"
            );
        }
    }

    pub(super) fn replace_state(
        &mut self,
        at: Index,
        mut state: Box<dyn AnyApp>,
        rows: Contents,
        survey: &Survey,
    ) -> Result<(), CodecError> {
        // An equal initial state is kept, with its fields that serde skips.
        let is_kept = self.app.changed_at == Index::ZERO && self.first.equals(&*state, survey);
        let new = || Savepoint::new(&*state, survey.bytes, self.app.rows.clone(), self.findings());
        let savepoint = (!is_kept).then(new).transpose()?;
        if let Some(own) = &self.app.rows {
            own.replace(rows);
            own.set_savepoint();
        }
        if let Some(savepoint) = savepoint {
            if let Some(rows) = &self.app.rows {
                attach(&mut *state, rows);
            }
            self.app.savepoint = savepoint;
            self.app.state.replace(state);
            self.app.state_bytes = survey.bytes;
            self.app.changed_at = at;
        }
        Ok(())
    }
}
