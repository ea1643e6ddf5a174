//! The rules of `table.rs`, which turn one setting into one field of the configuration, and the way
//! back.

use std::net::IpAddr;
use std::time::Duration;

use super::declare::Given;
use super::{ConfigError, LogOutput, Period, ServerUrl, UrlList, WordList, log_filter};

/// The value of `--cors` and `--host-whitelist` that allows all origins or hosts.
pub const ANY: &str = "*";

type Checked<T> = Result<T, ConfigError>;

pub(super) fn any<T>(given: Given<T>) -> Checked<T> {
    Ok(given.value())
}

pub(super) fn optional<T>(given: Given<T>) -> Checked<Option<T>> {
    Ok(given.given)
}

pub(super) fn positive(given: Given<u64>) -> Checked<u64> {
    given.up_to(u64::MAX)
}

pub(super) fn optional_positive(given: Given<u64>) -> Checked<Option<u64>> {
    given.given.map(|_| positive(given)).transpose()
}

pub(super) fn zero_is_default(given: Given<u64>) -> Checked<u64> {
    Ok(given.unless_zero())
}

pub(super) fn zero_is_unlimited(given: Given<u32>) -> Checked<Option<u32>> {
    Ok(given.given.filter(|max| *max > 0))
}

pub(super) fn count(given: Given<u64>) -> Checked<usize> {
    Ok(given.up_to(u32::MAX.into())? as usize)
}

pub(super) fn millis(given: Given<u64>) -> Checked<Duration> {
    Ok(Duration::from_millis(given.value()))
}

pub(super) fn positive_millis(given: Given<u64>) -> Checked<Duration> {
    given.up_to(u32::MAX.into()).map(Duration::from_millis)
}

pub(super) fn years(given: Given<u32>) -> Checked<u32> {
    given.up_to(100)
}

/// As in etcd, a negative number disables the quota.
pub(super) fn quota(given: Given<i64>) -> Checked<Option<u64>> {
    Ok(given.unless_zero().try_into().ok())
}

/// As in etcd, zero selects the default, and values below the minimum are raised to it.
pub(super) fn notify_interval(mut given: Given<Period>) -> Checked<Duration> {
    given.given.take_if(|Period(time)| time.is_zero());
    Ok(given.value().0.max(Duration::from_millis(100)))
}

/// Validates origins and normalizes them like browsers: lower case, without a trailing slash and
/// without the default port.
pub(super) fn origins(list: Given<WordList>) -> Checked<Vec<String>> {
    let words = list.given.map_or(Vec::new(), |WordList(words)| words);
    let origin = |word: String| {
        let text = word.strip_suffix('/').unwrap_or(&word);
        let host = text.split_once("://").map(|(_, host)| host);
        let is_origin = host.is_some_and(|host| !host.is_empty() && !host.contains('/'));
        let text = text.to_ascii_lowercase();
        let default_port = if text.starts_with("https:") { ":443" } else { ":80" };
        match is_origin || text == ANY {
            true => Ok(text.strip_suffix(default_port).unwrap_or(&text).to_owned()),
            false => Err(ConfigError::Origin { origin: word }),
        }
    };
    words.into_iter().map(origin).collect()
}

/// Validates host names, and removes the brackets of IPv6 addresses. As in etcd, an empty list
/// allows all hosts.
pub(super) fn hosts(mut list: Given<WordList>) -> Checked<Vec<String>> {
    list.given.take_if(|WordList(words)| words.is_empty());
    let WordList(words) = list.value();
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let host = |word: String| {
        let text = word.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(&word);
        let is_name = !text.is_empty() && text.bytes().all(is_name_byte);
        match is_name || text == ANY || text.parse::<IpAddr>().is_ok() {
            true => Ok(text.to_owned()),
            false => Err(ConfigError::Host { host: word }),
        }
    };
    words.into_iter().map(host).collect()
}

/// Parses the log outputs, with etcd's names for standard error.
pub(super) fn log_outputs(outputs: Given<WordList>) -> Checked<Vec<LogOutput>> {
    let setting = outputs.setting;
    let outputs = outputs.value().0.into_iter().map(|word| log_output(&word, setting));
    let mut outputs: Vec<LogOutput> = outputs.collect::<Result<_, _>>()?;
    outputs.dedup();
    if outputs.is_empty() { Err(ConfigError::Empty { setting }) } else { Ok(outputs) }
}

pub(super) fn log_output(word: &str, setting: &'static str) -> Result<LogOutput, ConfigError> {
    match word {
        "" => Err(ConfigError::Empty { setting }),
        "default" | "stderr" | "systemd/journal" => Ok(LogOutput::Stderr),
        "stdout" => Ok(LogOutput::Stdout),
        file => Ok(LogOutput::File(file.into())),
    }
}

pub(super) fn log_level(given: Given<String>) -> Checked<String> {
    let log_level = match given.value().as_str() {
        // etcd has levels above `error`.
        "dpanic" | "panic" | "fatal" => "error".to_owned(),
        level => level.to_owned(),
    };
    log_filter(&log_level)?;
    Ok(log_level)
}

/// Converts a checked value back into its setting.
pub(super) trait ToSetting<S> {
    fn to_setting(&self) -> Option<S>;
}

impl<S: Clone> ToSetting<S> for S {
    fn to_setting(&self) -> Option<S> {
        Some(self.clone())
    }
}

impl<S: Clone> ToSetting<S> for Option<S> {
    fn to_setting(&self) -> Option<S> {
        self.clone()
    }
}

macro_rules! to_setting {
    ($($checked:ty => $setting:ty: |$value:ident| $convert:expr,)+) => {$(
        impl ToSetting<$setting> for $checked {
            fn to_setting(&self) -> Option<$setting> {
                let $value = self;
                $convert
            }
        }
    )+};
}

to_setting! {
    usize => u64: |count| Some(*count as u64),
    Duration => u64: |time| Some(time.as_millis() as u64),
    Duration => Period: |time| Some(Period(*time)),
    Option<u64> => i64: |limit| Some(limit.map_or(-1, |it| it.try_into().unwrap_or(i64::MAX))),
    Vec<String> => WordList: |words| Some(WordList(words.clone())),
    Vec<LogOutput> => WordList: |all| Some(WordList(all.iter().map(LogOutput::word).collect())),
    Vec<ServerUrl> => UrlList<ServerUrl>: |urls| (!urls.is_empty()).then(|| UrlList(urls.clone())),
}
