//! Reads settings from a configuration file.

use std::path::Path;

use clap::{Args as _, Command, FromArgMatches as _};
use serde::Deserialize as _;
use toml::de::{DeTable, Deserializer, ValueDeserializer};

use super::flags::{UNKNOWN_KEY, translate_pairs};
use super::ignored::{IgnoredFlag, Kind};
use super::yaml::Document;
use super::{ConfigError, Settings, yaml};

/// Settings of 0.1 that have no effect any more, and that the files of users may have.
const FORMER_KEYS: [&str; 3] = ["client-cert-file", "client-key-file", "snapshot-catchup-entries"];

impl Settings {
    /// Reads a configuration file in TOML or in etcd's YAML. The format depends on the file
    /// extension, or else on the content.
    ///
    /// # Errors
    /// Fails if the file cannot be read or has no settings, if a value is invalid, or if a TOML file
    /// has an unknown key.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let text =
            std::fs::read(path).map_err(|error| error.to_string()).and_then(|bytes| decode(&bytes));
        let text =
            text.map_err(|reason| ConfigError::FileUnreadable { path: path.to_owned(), reason })?;
        let extension = path.extension().and_then(|extension| extension.to_str());
        let read = match extension {
            _ if text.lines().all(|it| it.trim().is_empty() || it.trim().starts_with('#')) => {
                Ok(Self::default())
            }
            Some("yaml" | "yml") => Self::from_yaml(&text),
            Some("toml") => Self::from_toml(&text).map_err(|error| error.to_string()),
            _ if matches!(yaml::read(&text), Ok(Some(_))) => Self::from_yaml(&text),
            _ => Self::from_toml(&text).map_err(|error| error.to_string()),
        };
        // A failed export leaves such a file. A node with the defaults would be a new cluster.
        let read = read.and_then(|settings| match settings.is_empty() {
            true => Err("it has no settings; write them into it, or omit --config-file".to_owned()),
            false => Ok(settings),
        });
        read.map_err(|reason| ConfigError::FileInvalid {
            path: path.to_owned(),
            reason: reason.trim_end().to_owned(),
        })
    }

    /// Returns whether no known setting has a value.
    fn is_empty(&self) -> bool {
        self.warnings.iter().all(|warning| warning.ends_with(UNKNOWN_KEY))
            && toml::to_string(self).is_ok_and(|text| text.is_empty())
    }

    /// Parses etcd's configuration file. Ignored settings and unknown keys add a warning.
    ///
    /// # Errors
    /// Fails if `text` is not YAML or contains an invalid value.
    pub fn from_yaml(text: &str) -> Result<Self, String> {
        let Some(Document { pairs, has_more }) = yaml::read(text)? else {
            return Err("expected a mapping of settings".to_owned());
        };
        let command = Self::augment_args(Command::new("file"))
            .no_binary_name(true)
            .args_override_self(true)
            .disable_help_flag(true);
        let translated = translate_pairs(&command, pairs).map_err(|error| error.to_string())?;
        let read = command
            .try_get_matches_from(translated.args)
            .and_then(|matches| Self::from_arg_matches(&matches));
        let mut settings = read.map_err(|error| first_line(&error))?;
        settings.warnings = translated.warnings;
        if has_more {
            settings.warnings.push("the text after the first YAML document is ignored".to_owned());
        }
        Ok(settings)
    }

    /// Parses TOML. The keys are the names of the flags without the leading dashes.
    ///
    /// # Errors
    /// Fails if `text` is not TOML or contains an unknown key or an invalid value.
    pub fn from_toml(text: &str) -> Result<Self, toml::de::Error> {
        let mut table = DeTable::parse(text)?;
        let former =
            FORMER_KEYS.map(|key| table.get_mut().remove(key).zip(IgnoredFlag::named(key)));
        let read = || {
            let mut settings = Self::deserialize(Deserializer::from(table))?;
            for (value, IgnoredFlag { name, kind, reason, .. }) in former.into_iter().flatten() {
                let value = ValueDeserializer::from(value);
                match kind {
                    Kind::Text => drop(String::deserialize(value)?),
                    _ => drop(u64::deserialize(value)?),
                }
                settings.warnings.push(format!("{name} is ignored: {reason}"));
            }
            Ok(settings)
        };
        read().map_err(|mut error: toml::de::Error| {
            error.set_input(Some(text)); // The message then quotes the line.
            error
        })
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes and etcd reads.
fn decode(bytes: &[u8]) -> Result<String, String> {
    match encoding_rs::UTF_8.decode(bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (_, _, true) => Err("its encoding is unknown; save it as UTF-8".to_owned()),
    }
}

/// Returns clap's message without its hints, which only apply to a command line.
fn first_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let line = text.lines().next().unwrap_or_default();
    line.strip_prefix("error: ").unwrap_or(line).to_owned()
}
