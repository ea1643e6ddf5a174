//! Turns `--log-level` into the filter of the log.

use tracing_subscriber::filter::{LevelFilter, Targets};

use super::ConfigError;

/// Below `info`, these libraries log every frame and poll.
const NETWORK: [&str; 5] = ["h2", "hyper", "hyper_util", "tower", "tonic"];

/// At `info`, this library logs every file that it opens, and errors that the store reports itself.
const STORAGE: &str = "lsm_tree";

/// Parses a bare level, or a filter such as `debug,h2=trace`.
pub fn log_filter(text: &str) -> Result<Targets, ConfigError> {
    if text.is_empty() {
        return Err(ConfigError::Empty { setting: "log-level" });
    }
    // A filter would take a misspelt level for the name of a module.
    let filter = match text.contains(['=', ',']) {
        true => text.parse::<Targets>().map_err(|error| error.to_string()),
        false => text.parse().map(with_quiet_libraries).map_err(|_| "unknown level".to_owned()),
    };
    filter.map_err(|reason| ConfigError::LogLevel { log_level: text.to_owned(), reason })
}

fn with_quiet_libraries(level: LevelFilter) -> Targets {
    let network = level.min(LevelFilter::INFO);
    let storage = if level == LevelFilter::INFO { LevelFilter::OFF } else { network };
    Targets::new()
        .with_default(level)
        .with_targets(NETWORK.map(|library| (library, network)))
        .with_target(STORAGE, storage)
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::log_filter;

    #[test]
    fn only_a_filter_makes_the_libraries_verbose() {
        let cases = [
            ("trace", "kontiki", Level::TRACE, true),
            ("trace", "h2", Level::DEBUG, false),
            ("debug,h2=trace", "h2", Level::TRACE, true),
            ("debug", "lsm_tree", Level::INFO, true),
            ("INFO", "h2", Level::INFO, true),
            ("info", "lsm_tree", Level::ERROR, false),
            ("warn", "h2", Level::INFO, false),
        ];
        for (text, target, level, is_logged) in cases {
            let filter = log_filter(text).expect("a valid level");
            assert_eq!(filter.would_enable(target, &level), is_logged, "{text}: {target} {level}");
        }
    }
}
