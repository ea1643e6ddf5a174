//! etcd's feature gates, such as `--feature-gates=InitialCorruptCheck=true,PriorityRequest=false`.

use super::flags::parse_bool;
use super::ignored::IGNORED_GATES;
use super::{ConfigError, WordList};

/// The feature gates that have an effect. `None`: not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Features {
    pub initial_corrupt_check: Option<bool>,
    pub compact_hash_check: Option<bool>,
}

impl Features {
    /// Parses the list. Adds a warning for each gate that Kontiki ignores.
    pub fn parse(gates: Option<WordList>, warnings: &mut Vec<String>) -> Result<Self, ConfigError> {
        let mut features = Self::default();
        for gate in gates.map_or(Vec::new(), |WordList(gates)| gates) {
            let parsed = gate.split_once('=').map(|(name, value)| (name.trim(), parse_bool(value)));
            let Some((name, Some(is_on))) = parsed else {
                return Err(ConfigError::FeatureGate { gate });
            };
            let ignored = IGNORED_GATES.iter().find(|ignored| ignored.name == name);
            match (name, ignored) {
                ("InitialCorruptCheck", _) => features.initial_corrupt_check = Some(is_on),
                ("CompactHashCheck", _) => features.compact_hash_check = Some(is_on),
                (_, Some(ignored)) if ignored.matching == is_on.to_string() => {}
                (_, Some(ignored)) => {
                    let reason = ignored.reason;
                    warnings.push(format!("--feature-gates {gate} is ignored: {reason}"));
                }
                (_, None) => return Err(ConfigError::FeatureGate { gate }),
            }
        }
        Ok(features)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(gates: &str) -> (Result<Features, ConfigError>, Vec<String>) {
        let (Ok(gates), mut warnings) = (gates.parse::<WordList>(), Vec::new());
        (Features::parse(Some(gates), &mut warnings), warnings)
    }

    #[test]
    fn reads_the_gates_of_etcd() {
        let gates =
            "InitialCorruptCheck=true,CompactHashCheck=false,TxnModeWriteWithSharedBuffer=T";
        let (features, warnings) = parse(gates);
        let features = features.expect("valid gates");
        assert_eq!(features.initial_corrupt_check, Some(true));
        assert_eq!(features.compact_hash_check, Some(false));
        assert_eq!(warnings, [""; 0]);

        let (features, warnings) = parse("PriorityRequest=true");
        assert_eq!(features.expect("a valid gate"), Features::default());
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        for gates in ["InitialCorruptCheck", "InitialCorruptCheck=often", "NoSuchFeature=true"] {
            let error = parse(gates).0.expect_err(gates).to_string();
            assert!(error.contains(gates), "{error}");
        }
    }
}
