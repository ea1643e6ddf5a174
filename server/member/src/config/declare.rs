//! Expands the table in `table.rs` into the types and functions that know every setting.

use super::ConfigError;

/// Declares `Settings` with its defaults, and `ServeConfig`. See `table.rs` for the syntax.
macro_rules! declare {
    (
        settings {$(
            $(#[doc = $doc:literal])+
            $field:ident: $type:ty, $value:literal $(= $default:literal)? $(, or $alias:literal)?
            $(=> $checked:ty, $rule:expr)?;
        )+}
        combined {$(
            $(#[doc = $combined_doc:literal])+
            $combined:ident: $combined_type:ty,
        )+}
    ) => {
        /// Settings from flags, environment variables or a file, before defaults and validation.
        /// Settings have etcd's names where the meaning is the same.
        #[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
        pub struct Settings {
            $(
                $(#[doc = $doc])+
                #[arg(
                    long,
                    $(visible_alias = $alias,)?
                    env = cached!(concat!("KONTIKI_", stringify!($field)).to_uppercase()),
                    help = concat!($($doc,)+ $(" [default: ", $default, "]")?).trim_start(),
                    value_name = $value,
                    hide_possible_values = true,
                    allow_negative_numbers = true,
                    num_args = usize::from($value != "BOOL")..=1,
                    require_equals = $value == "BOOL",
                    default_missing_value = ($value == "BOOL").then_some("true")
                )]
                $(#[serde(alias = $alias)])?
                pub $field: Option<$type>,
            )+
            /// Warnings about ignored settings, to be logged at startup
            #[arg(skip)]
            #[serde(skip)]
            pub warnings: Vec<String>,
        }

        /// The settings that have a constant default.
        pub(super) static DEFAULTS: LazyLock<Settings> = LazyLock::new(|| {
            let text = concat!($($(declare!(@line $field, $default),)?)+).replace('_', "-");
            Settings::from_toml(&text).expect("the defaults are valid")
        });

        impl Settings {
            /// Returns these settings, with missing ones taken from `fallback`.
            #[must_use]
            pub fn or(self, fallback: Self) -> Self {
                Self {
                    $($field: self.$field.or(fallback.$field),)+
                    warnings: [self.warnings, fallback.warnings].concat(),
                }
            }
        }

        /// A valid configuration.
        ///
        /// This node need not be in `initial_cluster` once it has a log; see
        /// [`initial_id`](Self::initial_id).
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct ServeConfig {
            $($(#[doc = $combined_doc])+ pub $combined: $combined_type,)+
            $($(
                #[doc = concat!("The checked value of [`Settings::", stringify!($field), "`].")]
                pub $field: $checked,
            )?)+
        }

        /// The fields of [`ServeConfig`] that depend on several settings.
        pub(super) struct Combined {
            $(pub(super) $combined: $combined_type,)+
        }

        impl ServeConfig {
            /// Checks the settings that have a rule, and adds them to `combined`.
            pub(super) fn new(settings: &Settings, combined: Combined) -> Result<Self, ConfigError> {
                Ok(Self {
                    $($combined: combined.$combined,)+
                    $($($field: $rule(given!(settings.$field))?,)?)+
                })
            }

            /// Returns the settings that have a rule.
            pub(super) fn checked_settings(&self) -> Settings {
                Settings {
                    $($($field: <$checked as ToSetting<$type>>::to_setting(&self.$field),)?)+
                    ..Settings::default()
                }
            }
        }
    };
    (@line $field:ident, $default:literal) => {
        concat!(stringify!($field), " = ", stringify!($default), "\n")
    };
}

/// Returns the [`Given`] for `settings.field`.
macro_rules! given {
    ($settings:ident.$field:ident) => {
        $crate::config::declare::Given {
            setting: $crate::config::declare::cached!(stringify!($field).replace('_', "-")),
            given: $settings.$field.to_owned(),
            default: $crate::config::table::DEFAULTS.$field.to_owned(),
        }
    };
}

/// Computes a string once, and returns it as `&'static str`.
macro_rules! cached {
    ($text:expr) => {{
        static TEXT: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| $text);
        TEXT.as_str()
    }};
}

pub(super) use {cached, declare, given};

/// One setting as it was given.
pub(super) struct Given<T> {
    /// The name of the flag.
    pub(super) setting: &'static str,
    pub(super) given: Option<T>,
    pub(super) default: Option<T>,
}

impl<T> Given<T> {
    /// Returns the given value, or else the default.
    pub(super) fn value(self) -> T {
        self.given.or(self.default).expect("the table has a default for this setting")
    }
}

impl<T: Copy + Into<u64>> Given<T> {
    /// Returns the value, which must be between 1 and `max`.
    pub(super) fn up_to(self, max: u64) -> Result<T, ConfigError> {
        let setting = self.setting;
        let default = self.default.map_or(0, Into::into);
        let checked = self.value();
        match checked.into() {
            0 => Err(ConfigError::Zero { setting, default }),
            value if value > max => Err(ConfigError::TooLarge { setting, value, max }),
            _ => Ok(checked),
        }
    }
}

impl<T: Default + PartialEq> Given<T> {
    /// Returns the value. As in etcd, zero selects the default.
    pub(super) fn unless_zero(self) -> T {
        Self { given: self.given.filter(|value| *value != T::default()), ..self }.value()
    }
}
