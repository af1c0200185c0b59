//! Qualified names, and their translation to and from the names that a project's members use.
//!
//! An object is stored as `PROJECT.NAME`, or as `NAME` in the default project. Most names cannot contain a dot, so the stored name
//! determines the project. Job IDs and experiment names are free-form *labels*: their prefix is a qualifier only if such a project
//! exists.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The project that every cluster has from the start.
pub const DEFAULT_PROJECT: &str = "default";
/// Separates project and name.
pub const SEPARATOR: char = '.';

/// A name as the members of a project write and read it. It is not a string, so it cannot be looked up before [`Scope::resolve`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LocalName<'a>(Cow<'a, str>);

/// A name as records and keys hold it. It can be used as a string, but cannot be resolved again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredName<'a>(Cow<'a, str>);

macro_rules! name_conversions {
    ($name:ident) => {
        impl<'a> From<&'a str> for $name<'a> {
            fn from(name: &'a str) -> Self {
                Self(name.into())
            }
        }

        impl<'a> From<&'a String> for $name<'a> {
            fn from(name: &'a String) -> Self {
                Self(name.into())
            }
        }

        impl<'a> From<&'a $name<'_>> for $name<'a> {
            fn from(name: &'a $name<'_>) -> Self {
                Self::from(&*name.0)
            }
        }

        impl fmt::Display for $name<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl $name<'_> {
            pub fn into_owned(self) -> String {
                self.0.into_owned()
            }
        }
    };
}

name_conversions!(LocalName);
name_conversions!(StoredName);

impl Deref for StoredName<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// The stored name of a project's object.
pub fn qualify(project: &str, name: &str) -> String {
    match project {
        DEFAULT_PROJECT => name.to_owned(),
        project => format!("{project}{SEPARATOR}{name}"),
    }
}

/// The project and the local name of a stored name. For a label, the caller must check that the project exists.
pub fn split(stored: &str) -> (&str, &str) {
    stored.split_once(SEPARATOR).unwrap_or((DEFAULT_PROJECT, stored))
}

/// The project of a stored name.
pub fn project_of(stored: &str) -> &str {
    split(stored).0
}

/// A stored name without its project.
pub fn local_name(stored: &str) -> &str {
    split(stored).1
}

/// The project in which a request's names are interpreted. The default value is the default project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope(Option<Arc<str>>);

impl Scope {
    /// The scope of a project.
    pub fn new(project: &str) -> Self {
        Self((project != DEFAULT_PROJECT).then(|| project.into()))
    }

    /// The name of the project.
    pub fn project(&self) -> &str {
        self.0.as_deref().unwrap_or(DEFAULT_PROJECT)
    }

    /// Whether this is the default project, whose members use stored names.
    pub const fn is_default(&self) -> bool {
        self.0.is_none()
    }

    /// The stored name for a name in a request. `OTHER.NAME` refers to another project, and an empty name stays empty.
    pub fn resolve<'a>(&self, name: impl Into<LocalName<'a>>) -> StoredName<'a> {
        let name = name.into();
        match name.0.split_once(SEPARATOR) {
            Some((DEFAULT_PROJECT, local)) if !local.is_empty() && !local.contains(SEPARATOR) => {
                StoredName(local.to_owned().into())
            }
            Some(_) => StoredName(name.0),
            None => self.resolve_label(name),
        }
    }

    /// The name in a response for a stored name: the inverse of [`Self::resolve`].
    pub fn display<'a>(&self, stored: impl Into<StoredName<'a>>) -> LocalName<'a> {
        let stored = stored.into();
        if self.is_default() || stored.is_empty() || stored.contains(SEPARATOR) {
            self.display_label(stored)
        } else {
            LocalName(format!("{DEFAULT_PROJECT}{SEPARATOR}{stored}").into())
        }
    }

    /// The stored name for a job ID or an experiment name in a request. It may contain dots, so it is always qualified.
    pub fn resolve_label<'a>(&self, label: impl Into<LocalName<'a>>) -> StoredName<'a> {
        let LocalName(label) = label.into();
        StoredName(match &self.0 {
            Some(project) if !label.is_empty() => qualify(project, &label).into(),
            Some(_) | None => label,
        })
    }

    /// The job ID or experiment name in a response: the inverse of [`Self::resolve_label`].
    pub fn display_label<'a>(&self, stored: impl Into<StoredName<'a>>) -> LocalName<'a> {
        let StoredName(stored) = stored.into();
        let own = self
            .0
            .as_deref()
            .and_then(|project| stored.strip_prefix(project)?.strip_prefix(SEPARATOR));
        LocalName(own.map(str::to_owned).map_or(stored, Cow::Owned))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_in_every_scope() {
        for (project, written, stored) in [
            ("default", "cards", "cards"),
            ("default", "risk.cards", "risk.cards"),
            ("risk", "cards", "risk.cards"),
            ("risk", "risky.cards", "risky.cards"),
            ("risk", "default.cards", "cards"),
            ("risk", "", ""),
        ] {
            let scope = Scope::new(project);
            assert_eq!(scope.resolve(written).to_string(), stored);
            assert_eq!(scope.display(stored).to_string(), written);
        }
    }

    #[test]
    fn label_with_a_dot_stays_in_its_project() {
        let scope = Scope::new("risk");
        assert_eq!(scope.resolve_label("ads.v2").to_string(), "risk.ads.v2");
        assert_eq!(scope.display_label("risk.ads.v2").to_string(), "ads.v2");
    }

    #[test]
    fn default_qualifier_cannot_hide_another_one() {
        assert_eq!(
            Scope::new("risk").resolve("default.ads.cards").to_string(),
            "default.ads.cards"
        );
    }
}
