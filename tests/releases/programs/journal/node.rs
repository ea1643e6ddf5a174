//! A node of the group that `group.rs` controls.

use std::time::Duration;

use kontiki::{App, Builder, Node};

use crate::group::{Failure, UNSUPPORTED, acknowledge, members, serve};
use crate::lines::{Command, Lines};

pub(crate) fn builder(id: u64) -> Result<Builder, Failure> {
    let builder = Node::builder(id).members(members()?).data_dir(id.to_string());
    let builder = builder.segment_bytes(1 << 20).call_timeout(Duration::from_secs(60));
    Ok(builder.log_retention(Duration::ZERO).log_retention_bytes(0))
}

pub(crate) async fn run<A>(id: u64) -> Result<(), Failure>
where
    A: App<Command = Command, Response = String> + AsRef<Lines> + Default,
{
    let node = builder(id)?.start(A::default()).await?;
    serve(async |request| answer(&node, "acknowledged", request).await).await
}

/// Answers a request, and appends the lines that it has shown to `file`.
pub(crate) async fn answer<A>(
    node: &Node<A>,
    file: &'static str,
    request: &[&str],
) -> Result<String, Failure>
where
    A: App<Command = Command, Response = String> + AsRef<Lines>,
{
    let done = |line: String| {
        acknowledge(file, &line);
        line
    };
    Ok(match *request {
        ["write", name] => done(node.execute(Command::Write(name.into())).await?),
        ["annotate", name] => done(node.execute(Command::Annotate(name.into(), Some(None))).await?),
        ["panic", name] => {
            let error = node.execute(Command::Panic(name.into())).await.err().ok_or("executed")?;
            assert!(format!("{error:?}").contains("Rejected"), "{error:?}");
            String::new()
        }
        #[cfg(not(feature = "lacks-keys"))]
        ["key", name] => done(node.execute_with_key(name, Command::Write(name.into())).await?),
        #[cfg(not(feature = "lacks-timers"))]
        ["timer", name, seconds] => {
            let delay = Duration::from_secs(seconds.parse()?);
            done(node.execute(Command::Schedule(name.into(), delay)).await?)
        }
        #[cfg(not(feature = "lacks-timers"))]
        ["activate"] => {
            // Each member must first report its version.
            while let Err(error) = node.activate_version(2).await {
                eprintln!("{error}");
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            String::new()
        }
        #[cfg(not(feature = "lacks-timers"))]
        ["backup", path] => node.backup(path).await?.len_bytes.to_string(),
        ["key" | "timer" | "activate" | "backup", ..] => UNSUPPORTED.to_owned(),
        ["load", name, count] => {
            for writer in 0..4 {
                let (node, name, count) = (node.clone(), name.to_owned(), count.parse()?);
                tokio::spawn(async move {
                    for number in 0..count {
                        let command = Command::Write(format!("{name}{writer}-{number}"));
                        if let Ok(line) = node.execute(command).await {
                            acknowledge(file, &line);
                        }
                    }
                });
            }
            String::new()
        }
        ["read"] => done(node.read(|state| state.as_ref().0.join("\n")).await?).len().to_string(),
        // A snapshot that is up to date is no error here.
        ["snapshot"] => node.snapshot().await.is_ok().to_string(),
        ["leader"] => node.leader().await.ok_or("stopped")?.get().to_string(),
        ["base"] => node.status().base.0.to_string(),
        ["last"] => node.status().last.0.to_string(),
        ["durable"] => node.status().durable.0.to_string(),
        ["committed"] => node.status().committed.0.to_string(),
        ["snapshot-index"] => node.status().snapshot.0.to_string(),
        _ => return Err("unknown request".into()),
    })
}
