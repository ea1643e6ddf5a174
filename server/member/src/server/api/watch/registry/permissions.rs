//! Ends the watches of callers who may no longer read the keys.

use std::sync::Arc;

use super::{Create, Registry, StreamSlot};
use crate::server::api::watch::index::Keys;
use crate::server::api::watch::queue::{Content, Denied, Reply};
use crate::server::api::watch::ranges::End;
use crate::store::{Auth, AuthError, Caller};

impl Registry {
    /// Checks that the caller may have a new watch of these keys. Otherwise, queues the response.
    pub fn admit(
        &self,
        stream: StreamSlot,
        create: &Create,
        auth: &Auth,
        revision: i64,
    ) -> Result<(), AuthError> {
        // An empty range is refused later.
        let Some(keys) = &create.keys else { return Ok(()) };
        check(auth, &create.caller, keys)
            .and_then(|()| self.check_limit(auth, &create.caller))
            .inspect_err(|error| self.refuse(stream, *error, revision))
    }

    fn check_limit(&self, auth: &Auth, caller: &Caller) -> Result<(), AuthError> {
        let Some(name) = caller.user_name() else { return Ok(()) };
        let max = auth.limits(name).map_or(0, |limits| limits.watches as usize);
        let count = self.per_user.get(name).copied().unwrap_or(0);
        if max > 0 && count >= max { Err(AuthError::TooManyRequests) } else { Ok(()) }
    }

    /// Queues the response to a request for a watch that is not permitted.
    pub fn refuse(&self, stream: StreamSlot, error: AuthError, revision: i64) {
        let content = Content::Denied(Denied::New, error);
        self.streams[stream].queue.push(Reply { watch_id: -1, revision, content });
    }

    /// Returns true if the watches were checked against these users and roles.
    pub fn complies_with(&self, auth: &Arc<Auth>) -> bool {
        Arc::ptr_eq(&self.auth, auth)
    }

    /// Ends the watches that the users and roles no longer permit. Must be called before events are
    /// sent, with a state of users and roles that is not older than the events.
    pub fn enforce(&mut self, auth: &Arc<Auth>, revision: i64) {
        if self.complies_with(auth) {
            return;
        }
        self.auth = Arc::clone(auth);
        let denied = self.watches.iter().filter_map(|(slot, watch)| {
            let error = check(auth, &watch.caller, &watch.keys).err()?;
            Some((slot, error))
        });
        for (slot, error) in denied.collect::<Vec<_>>() {
            let watch = self.remove(slot);
            let stream = &mut self.streams[watch.stream];
            stream.watches.remove(&watch.id);
            stream.queue.push(watch.reply(revision, Content::Denied(Denied::Existing, error)));
            self.answer_progress(watch.stream);
        }
    }
}

fn check(auth: &Auth, caller: &Caller, keys: &Keys) -> Result<(), AuthError> {
    let (key, range_end) = match keys {
        Keys::One(key) => (key, &[][..]),
        Keys::Range(key, End::Before(end)) => (key, &end[..]),
        Keys::Range(key, End::Unbounded) => (key, &[0][..]),
    };
    auth.access(caller)?.check_read(key, range_end)
}
