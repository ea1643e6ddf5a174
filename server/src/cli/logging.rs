//! Sets up logging to standard error, standard output and files, as text or JSON.

use std::fs::File;
use std::io::IsTerminal;

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::Subscriber;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::Failure;
use crate::config::{LogFormat, LogOutput, ServeConfig};
use crate::output::{self, Queue};

/// Levels of the libraries when `--log-level` is a bare level. Below them, the libraries log every
/// frame and poll. A filter such as `debug,h2=trace` enables these events.
const LIBRARIES: &str = "h2=info,hyper=info,hyper_util=info,tower=info,tonic=info,fjall=info,\
                         lsm_tree=info";

/// Installs the global log subscriber that `config` describes.
pub(super) fn start(config: &ServeConfig) -> Result<(), Failure> {
    // Errors and panics go to standard error in any case.
    output::queue_stderr();
    let level = &config.log_level;
    let directives = if level.contains(['=', ',']) {
        level.clone()
    } else {
        format!("{level},{}", libraries_at_most(level))
    };
    let filter: Targets = directives
        .parse()
        .map_err(|error| Failure::usage(format!("log-level {level}: {error}")))?;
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

/// Returns the directives that limit the libraries, without making them more verbose than `level`.
fn libraries_at_most(level: &str) -> String {
    match level.to_ascii_lowercase().as_str() {
        "debug" | "trace" => LIBRARIES.to_owned(),
        // At `info`, these two log every file that they open, and dumps of errors that the store
        // reports itself.
        "info" => {
            let quiet = LIBRARIES.replace("fjall=info", "fjall=off");
            quiet.replace("lsm_tree=info", "lsm_tree=off")
        }
        quieter => LIBRARIES.replace("=info", &format!("={quieter}")),
    }
}
