//! The declaration of configuration keys. One declaration gives the struct, the default, the check and the reference
//! page.

use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Bool,
    /// A whole number within both limits.
    Integer {
        min: i64,
        max: i64,
    },
    Text,
    Choice(&'static [&'static str]),
    Address,
    Path,
    Texts,
    /// A table whose keys its part checks.
    Table,
    /// A table of further keys.
    Section(fn() -> Vec<Field>),
    /// Any number of tables, `[[like.this]]`.
    Entries(fn() -> Vec<Field>),
}

impl Kind {
    /// A range, cut to what the type holds: on 32 bits a `usize` ends below 4 GiB.
    fn within(self, min: i64, max: i64) -> Self {
        match self {
            Self::Integer { max: largest, .. } => Self::Integer { min, max: max.min(largest) },
            _ => Self::Integer { min, max },
        }
    }

    /// The form in words, for the reference page and for error messages.
    pub fn words(&self) -> String {
        match self {
            Self::Bool => "true or false".into(),
            Self::Integer { min, max } => format!("a whole number, {min} to {max}"),
            Self::Text => "a text".into(),
            Self::Choice(words) => {
                let quoted: Vec<_> = words.iter().map(|word| format!("{word:?}")).collect();
                quoted.join(" or ")
            }
            Self::Address => "an IP address with a port, like \"127.0.0.1:1883\"".into(),
            Self::Path => "a path".into(),
            Self::Texts => "a list of texts, like [\"a\", \"b\"]".into(),
            Self::Table | Self::Section(_) => "a table".into(),
            Self::Entries(_) => "a list of tables".into(),
        }
    }
}

/// The time at which a changed value takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applies {
    Now,
    NewConnections,
    Restart,
}

impl Applies {
    pub fn words(self) -> &'static str {
        match self {
            Self::Now => "now",
            Self::NewConnections => "for new connections",
            Self::Restart => "at restart",
        }
    }
}

/// A restriction beyond the type.
#[derive(Debug, Clone, Copy)]
pub enum Rule {
    /// A narrower range than that of the type.
    Range(i64, i64),
    Required,
}

#[derive(Debug, Clone)]
pub struct Field {
    /// Its name within the section.
    pub key: &'static str,
    /// Its documentation, one line each.
    pub doc: &'static [&'static str],
    pub kind: Kind,
    pub required: bool,
    /// The defaults of the whole section. A function for each key would make the program much larger.
    pub section_defaults: fn() -> toml::Table,
    /// `None`: as for the section around it, and at restart for the outermost ones.
    pub applies: Option<Applies>,
}

impl Field {
    /// `None` for a key that is unset by default.
    pub fn default_value(&self) -> Option<toml::Value> {
        (self.section_defaults)().remove(self.key)
    }

    #[must_use]
    pub fn with(mut self, rules: &[Rule]) -> Self {
        for rule in rules {
            match rule {
                Rule::Range(min, max) => self.kind = self.kind.within(*min, *max),
                Rule::Required => self.required = true,
            }
        }
        self
    }
}

/// A type that can be the value of a key.
pub trait Setting {
    fn kind() -> Kind;
}

macro_rules! simple_settings {
    ($($ty:ty => $kind:expr;)+) => { $(impl Setting for $ty { fn kind() -> Kind { $kind } })+ };
}
simple_settings! {
    bool => Kind::Bool;
    u8 => Kind::Integer { min: 0, max: 0xff };
    u16 => Kind::Integer { min: 0, max: 0xffff };
    u32 => Kind::Integer { min: 0, max: 0xffff_ffff };
    u64 => Kind::Integer { min: 0, max: i64::MAX };
    usize => Kind::Integer { min: 0, max: i64::try_from(usize::MAX).unwrap_or(i64::MAX) };
    String => Kind::Text;
    PathBuf => Kind::Path;
    SocketAddr => Kind::Address;
    Vec<String> => Kind::Texts;
    serde_json::Map<String, serde_json::Value> => Kind::Table;
}

impl<T: Setting> Setting for Option<T> {
    fn kind() -> Kind {
        T::kind()
    }
}

/// Declares a section: the struct, its default, and its list of [`Field`]s. `, applies Now` at the end of a key
/// sets [`Field::applies`].
macro_rules! section {
    ($(#[doc = $about:literal])+ pub struct $name:ident {
        $($(#[doc = $doc:literal])+ pub $key:ident: $ty:ty = $default:expr $(, if $rule:expr)* $(, applies $applies:ident)?;)+
    }) => {
        $(#[doc = $about])+
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name { $($(#[doc = $doc])+ pub $key: $ty,)+ }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)+ }
            }
        }

        impl $name {
            pub fn fields() -> Vec<$crate::config::schema::Field> {
                let section_defaults: fn() -> toml::Table =
                    || toml::Table::try_from(Self::default()).expect("TOML can hold the defaults");
                vec![$($crate::config::schema::Field {
                    key: stringify!($key),
                    doc: &[$($doc),+],
                    kind: <$ty as $crate::config::schema::Setting>::kind(),
                    required: false,
                    section_defaults,
                    applies: [$($crate::config::schema::Applies::$applies)?].into_iter().next(),
                }.with(&[$($rule),*])),+]
            }
        }

        impl $crate::config::schema::Setting for $name {
            fn kind() -> $crate::config::schema::Kind {
                $crate::config::schema::Kind::Section($name::fields)
            }
        }

        impl $crate::config::schema::Setting for Vec<$name> {
            fn kind() -> $crate::config::schema::Kind {
                $crate::config::schema::Kind::Entries($name::fields)
            }
        }
    };
}

/// Declares a setting with a few allowed words.
macro_rules! choice {
    ($(#[doc = $about:literal])+ pub enum $name:ident { $($(#[$meta:meta])+ $variant:ident = $word:literal,)+ }) => {
        $(#[doc = $about])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
        pub enum $name { $($(#[$meta])+ #[serde(rename = $word)] $variant,)+ }

        impl $crate::config::schema::Setting for $name {
            fn kind() -> $crate::config::schema::Kind {
                $crate::config::schema::Kind::Choice(&[$($word),+])
            }
        }
    };
}

pub(crate) use {choice, section};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_ends_where_its_type_ends() {
        assert_eq!(u32::kind().within(1, 1 << 40).words(), "a whole number, 1 to 4294967295");
        assert_eq!(u64::kind().within(1, 1 << 40).words(), "a whole number, 1 to 1099511627776");
    }
}
