//! The command `kontiki placement`, for embedded hosts.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use kontiki::kontiki_grpc::internal::operator::PlaceAction;

use super::embedded::Group;
use super::{Connect, Failure, block_on, print, show};

/// The pause between two looks at the progress.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Subcommand)]
pub(super) enum PlacementCommand {
    /// Move all replicas off a host, and wait until it is empty; the moves continue after Ctrl-C
    Drain(IdArgs),
    /// Let a host take replicas again
    Undrain(IdArgs),
    /// Leave a group on its hosts, also if one of them is gone
    Pin(IdArgs),
    /// Let placement move a group
    Unpin(IdArgs),
    /// Begin no further moves, not even repairs
    Pause(Connect),
    /// End a pause
    Resume(Connect),
}

#[derive(Args)]
pub(super) struct IdArgs {
    /// Id of the host or the group, in decimal
    id: u64,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(command: PlacementCommand) -> Result<ExitCode, Failure> {
    use PlacementCommand::{Drain, Pause, Pin, Resume, Undrain, Unpin};
    let (connect, action, result) = match command {
        Drain(it) => return block_on(async { drain(&it.connect.group()?, it.id).await })?,
        Undrain(it) => (it.connect, PlaceAction::Undrain(it.id), "The host takes replicas again\n"),
        Pin(it) => (it.connect, PlaceAction::Pin(it.id), "The group is pinned\n"),
        Unpin(it) => (it.connect, PlaceAction::Unpin(it.id), "The group may move\n"),
        Pause(connect) => (connect, PlaceAction::IsPaused(true), "Placement is paused\n"),
        Resume(connect) => (connect, PlaceAction::IsPaused(false), "Placement is resumed\n"),
    };
    block_on(async { connect.group()?.place(Some(action)).await })??;
    show(result.as_bytes())
}

async fn drain(hosts: &Group, id: u64) -> Result<ExitCode, Failure> {
    let mut state = hosts.place(Some(PlaceAction::Drain(id))).await?;
    // The member differs from the given id if the host has lost a disk.
    let member = state.host;
    let mut shown = String::new();
    while let Some(host) = state.hosts.iter().find(|it| it.id == member && !it.is_drained) {
        if !host.is_draining {
            return Err(Failure::new(format!("the drain of host {id} was cancelled")));
        }
        if let Some(reason) = &host.obstacle {
            return Err(Failure::new(format!(
                "the drain of host {id} cannot finish: {reason}\nit continues afterwards; to \
                 cancel it, run kontiki placement undrain {id}"
            )));
        }
        let moving =
            state.moves.iter().filter(|it| it.from == Some(member) && it.group != 0).count();
        let obstacle = state.obstacle.as_ref().filter(|_| moving == 0);
        let obstacle = obstacle.map(|it| format!("; {it}")).unwrap_or_default();
        let progress =
            format!("Host {id}: replicas left {}, moving {moving}{obstacle}\n", host.replicas);
        if progress != shown {
            print(progress.as_bytes())?;
            shown = progress;
        }
        tokio::time::sleep(PAUSE).await;
        state = hosts.place(None).await?;
    }
    // With a leading zero, hexadecimal digits cannot be taken for decimal ones.
    let argument = if id < 10 { id.to_string() } else { format!("0{id:x}") };
    show(format!("Host {id} is empty. To remove it: kontiki member remove {argument}\n").as_bytes())
}
