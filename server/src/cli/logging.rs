//! Sets up logging to standard error, standard output and files, as text or JSON.

use std::fs::File;
use std::io::IsTerminal;

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::Subscriber;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::Failure;
use crate::config::{LogFormat, LogOutput, ServeConfig, log_filter};
use crate::output::{self, Queue};

/// Installs the global log subscriber that `config` describes.
pub(super) fn start(config: &ServeConfig) -> Result<(), Failure> {
    // Errors and panics go to standard error in any case.
    output::queue_stderr();
    let filter = log_filter(&config.log_level).map_err(Failure::usage)?;
    let builder = Subscriber::builder()
        .with_max_level(LevelFilter::TRACE)
        .with_writer(writer(&config.log_outputs)?)
        // An error about a failed write would be written to the same output, and panic.
        .log_internal_errors(false)
        .with_ansi(config.log_outputs == [LogOutput::Stderr] && std::io::stderr().is_terminal());
    let started = match config.log_format {
        LogFormat::Human => builder.finish().with(filter).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).finish().with(filter).try_init(),
    };
    started.map_err(|error| Failure::new(format!("cannot start logging: {error}")))
}

/// Combines all outputs into one writer, which never blocks.
fn writer(outputs: &[LogOutput]) -> Result<BoxMakeWriter, Failure> {
    let mut all: Option<BoxMakeWriter> = None;
    for output in outputs {
        let queue = open(output)?;
        let one = BoxMakeWriter::new(move || queue.clone());
        all = Some(match all {
            None => one,
            Some(all) => BoxMakeWriter::new(all.and(one)),
        });
    }
    all.map_or_else(|| writer(&[LogOutput::Stderr]), Ok)
}

fn open(output: &LogOutput) -> Result<Queue, Failure> {
    let queue = match output {
        LogOutput::Stderr => output::queue_stderr(),
        LogOutput::Stdout => output::start_log(std::io::stdout()).ok(),
        LogOutput::File(path) => {
            let file = File::options().create(true).append(true).open(path);
            let file = file.map_err(|error| {
                let path = path.display();
                Failure::new(format!("cannot open log file {path}: {error}; see --log-outputs"))
            })?;
            output::start_log(file).ok()
        }
    };
    queue.ok_or_else(|| {
        Failure::new("cannot start a thread for the log; raise the limit of threads")
    })
}
