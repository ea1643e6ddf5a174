//! An `App` with timers and versions, for the releases from 0.1.1 on.
//!
//! Recorded directories depend on this type, so do not change it.

use kontiki::host::{Group, Started};
use kontiki::{App, Builder, Context, GroupId, Host, StartError, Timers};
use serde::{Deserialize, Serialize};

use super::lines::{Command, Lines};

/// The hosted group that sleeps when its hosts are killed.
pub(crate) const IDLE: GroupId = GroupId(1);
/// The hosted group that is under load at that time.
pub(crate) const BUSY: GroupId = GroupId(2);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Journal<const VERSION: u32> {
    lines: Lines,
    pub(crate) timers: Timers<Command>,
}

impl<const VERSION: u32> App for Journal<VERSION> {
    const VERSION: u32 = VERSION;
    type Command = Command;
    type Response = String;

    fn apply(&mut self, context: &Context, command: Command) -> String {
        if let Command::Schedule(name, delay) = &command {
            self.timers.schedule(context.time + *delay, Command::Write(name.clone()));
        }
        self.lines.write(&command, context.version(), context.time)
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

impl<const VERSION: u32> AsRef<Lines> for Journal<VERSION> {
    fn as_ref(&self) -> &Lines {
        &self.lines
    }
}

pub(crate) async fn start_host(builder: Builder) -> Result<Host<Journal<2>>, StartError> {
    fn start_group(group: Group) -> Result<Started, StartError> {
        group.start(Journal::<2>::default())
    }
    builder.start_host(Journal::default(), start_group).await
}
