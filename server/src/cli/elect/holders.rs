//! Shows the queue of an election or a lock, and follows its holder.

use std::process::ExitCode;
use std::time::Duration;

use kontiki_client::Client;
use kontiki_client::concurrency::observe::Observation;
use kontiki_client::concurrency::{Election, Token};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cli::failure::print_warning;
use crate::cli::{self, Align, Failure, Table};
use crate::proto::etcdserverpb::RangeRequest;
use crate::store::LOCK_MARK;

/// The pause before a failed observation is resumed.
const PAUSE: Duration = Duration::from_millis(200);

/// The last observation of an election.
pub(super) struct Holders(watch::Receiver<Option<Observation>>);

impl Holders {
    /// Observes the election `name` in the background.
    pub(super) fn follow(client: Client, name: String) -> Self {
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(async move {
            loop {
                // Ignore errors: the campaign meets them too, and reports them.
                if let Ok(mut observer) = Election::observe(&client, &name).await {
                    while let Ok(observation) = observer.next().await {
                        warn_of_plain_key(&name, &observation);
                        sender.send_replace(Some(observation));
                    }
                }
                sleep(PAUSE).await;
            }
        });
        Self(receiver)
    }

    /// Waits until the key of the holder with this token is known to be deleted. Cancel safe.
    pub(super) async fn replaced(&mut self, token: Token) {
        // The observer may lag behind, and still see an earlier holder or none.
        let is_later = |seen: &Observation| match &seen.holder {
            Some(holder) => holder.fence.token() > token,
            None => u64::try_from(seen.revision).is_ok_and(|revision| revision > token.0),
        };
        // Cannot fail: the task above never ends.
        let _ = self.0.wait_for(|seen| seen.as_ref().is_some_and(is_later)).await;
    }
}

/// Warns if a key without a lease is first in the queue. It never expires, so nobody gets a turn.
fn warn_of_plain_key(name: &str, seen: &Observation) {
    if let Some(holder) = seen.holder.as_ref().filter(|holder| holder.lease == 0) {
        let key = holder.fence.key().escape_ascii();
        print_warning(format!(
            "the key \"{key}\" has no lease, and holds {name} until it is deleted; delete it, or \
             choose a name under which no other keys are stored"
        ));
    }
}

/// Prints the holder and the waiting candidates, in the order in which they will take over.
pub(super) async fn show(client: &Client, name: &str) -> Result<ExitCode, Failure> {
    let mut queue = client.range(RangeRequest::prefix(format!("{name}/"))).await?.kvs;
    if queue.is_empty() {
        return cli::show(format!("{} has no holder\n", cli::printable::name(name)).as_bytes());
    }
    queue.sort_by_key(|kv| kv.create_revision);
    let mut table = Table::new([
        ("STATE", Align::Left),
        ("ID", Align::Left),
        ("TOKEN", Align::Right),
        ("KEY", Align::Left),
    ]);
    for (place, kv) in queue.iter().enumerate() {
        table.row([
            if place == 0 { "holds" } else { "waits" }.to_owned(),
            id(&kv.value),
            kv.create_revision.to_string(),
            kv.key.escape_ascii().to_string(),
        ]);
    }
    cli::show(table.boxed().as_bytes())
}

/// Returns the id of a candidate. Another client has written it, so it must not control the terminal.
pub(super) fn id(value: &[u8]) -> String {
    let id = String::from_utf8_lossy(value);
    id.strip_prefix(LOCK_MARK).unwrap_or(&id).escape_debug().to_string()
}
