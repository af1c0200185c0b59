//! Translates the object names in encoded messages between a project's names and stored names.
//!
//! The option `object_name` marks the fields that hold names.
//! Invariants: every occurrence of a field is translated, including duplicates; all
//! other bytes are preserved; a submessage that cannot hold a name is copied without being parsed.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use covey_state::access::ObjectKind;
use covey_state::access::project::{SEPARATOR, Scope};
use prost::encoding::{DecodeContext, WireType, decode_key, encode_key, encode_varint, skip_field};
use prost_types::field_descriptor_proto::Type;

use super::Trait;
use super::fields::{Malformed, Messages, take_content};
use super::table::{NAMES, Row};

/// The maximum number of names in a request. Qualifying them enlarges it before its memory is reserved.
const NAMES_MAX: usize = 100_000;

/// The words by which references, findings and errors call the objects of a project, and the kind whose permissions cover each.
const KINDS: [(&str, ObjectKind); 19] = [
    ("entity", ObjectKind::Entity),
    ("view", ObjectKind::View),
    ("FeatureView", ObjectKind::View),
    ("stream", ObjectKind::View),
    ("source", ObjectKind::View),
    ("column", ObjectKind::Column),
    ("service", ObjectKind::Service),
    ("FeatureService", ObjectKind::Service),
    ("revision", ObjectKind::Service),
    ("dataset", ObjectKind::Dataset),
    ("model", ObjectKind::Model),
    ("alias", ObjectKind::Model),
    ("deployment", ObjectKind::Deployment),
    ("monitor", ObjectKind::Deployment),
    ("AlertRule", ObjectKind::Deployment),
    ("pipeline", ObjectKind::Pipeline),
    ("job", ObjectKind::Job),
    ("Training", ObjectKind::Job),
    ("experiment", ObjectKind::Experiment),
];

static FORMS: LazyLock<BTreeMap<&'static str, Form>> = LazyLock::new(|| NAMES.iter().copied().collect());

/// The fields of a message that hold names, directly or in submessages.
#[derive(Debug, Clone, Default)]
pub struct NameFields(Vec<(u32, Content)>);

#[derive(Debug, Clone)]
enum Content {
    Name(Form),
    Message(NameFields),
}

/// How a field names an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// `NAME` or `NAME@VERSION` of an object that permissions of this kind cover.
    Name(ObjectKind),
    /// A name that may contain dots: that of a job or an experiment.
    Label(ObjectKind),
    /// `KIND/NAME`, as in permissions, findings and alerts.
    Reference,
    /// `KIND/NAME` in the dependency graph, where a column is `VIEW.COLUMN`.
    Vertex,
    /// In responses only: an object whose kind is in another field, and which may not belong to a project.
    Mixed,
}

/// The kind whose permissions cover the objects that are called `word`, such as `view` or `Monitor`. `None` if they do not belong
/// to projects.
pub fn kind_of(word: &str) -> Option<ObjectKind> {
    let found = KINDS.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
    found.map(|(_, kind)| *kind)
}

impl NameFields {
    /// The name fields of a call's request and of its response. An HTTP route has none.
    pub(super) fn of_call(messages: &Messages, row: &Row) -> [Self; 2] {
        if row.traits.contains(&Trait::Verbatim) {
            return Default::default();
        }
        let Some(types) = messages.types(row.call) else {
            return Default::default();
        };
        let [mut request, response] = types.map(|message| Self::below(messages, message, &mut Vec::new()));
        if let Some(form) = row.request_name {
            let numbers = messages.numbers(row.call, "name").into_iter().flatten();
            request
                .0
                .extend(numbers.map(|number| (number, Content::Name(form))));
        }
        [request, response]
    }

    fn below<'m>(messages: &'m Messages, message: &'m str, parents: &mut Vec<&'m str>) -> Self {
        if parents.contains(&message) {
            return Self::default();
        }
        let Some(descriptor) = messages.get(message) else {
            return Self::default();
        };
        parents.push(message);
        let mut fields = Vec::new();
        for field in &descriptor.field {
            let content = match field.r#type() {
                Type::String => {
                    let form = FORMS.get(format!("{message}.{}", field.name()).as_str());
                    form.map(|form| Content::Name(*form))
                }
                Type::Message => {
                    let inner = Self::below(messages, field.type_name(), parents);
                    (!inner.is_empty()).then_some(Content::Message(inner))
                }
                _ => None,
            };
            fields.extend(content.map(|content| (field.number().unsigned_abs(), content)));
        }
        parents.pop();
        Self(fields)
    }

    /// Whether the message cannot hold a name.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends a request message to `out` with stored names, and passes each object that it names to `visit`.
    ///
    /// # Errors
    /// When the message is malformed or has too many names.
    pub fn resolve(
        &self,
        scope: &Scope,
        message: &[u8],
        out: &mut Vec<u8>,
        mut visit: impl FnMut(ObjectKind, &str),
    ) -> Result<(), Malformed> {
        let mut names = 0;
        self.rewrite(message, out, &mut |form, name| {
            names += 1;
            if names > NAMES_MAX {
                return Err(Malformed(format!("it has more than {NAMES_MAX} names")));
            }
            let stored = form.resolve(scope, name);
            if let Form::Name(kind) | Form::Label(kind) = form {
                visit(kind, &stored);
            }
            Ok(stored)
        })
    }

    /// Appends a response message to `out` with the names that a project's members use.
    ///
    /// # Errors
    /// When the message is malformed.
    pub fn display(&self, scope: &Scope, message: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
        self.rewrite(message, out, &mut |form, stored| Ok(form.display(scope, stored)))
    }

    fn rewrite(
        &self,
        mut message: &[u8],
        out: &mut Vec<u8>,
        translate: &mut dyn FnMut(Form, &str) -> Result<String, Malformed>,
    ) -> Result<(), Malformed> {
        // The input from the first byte that has not been written yet.
        let mut pending = message;
        while !message.is_empty() {
            let unchanged = &pending[..pending.len() - message.len()];
            let (number, wire_type) = decode_key(&mut message)?;
            let known = self.0.iter().find(|(known, _)| *known == number);
            let (Some((_, content)), WireType::LengthDelimited) = (known, wire_type) else {
                skip_field(wire_type, number, &mut message, DecodeContext::default())?;
                continue;
            };
            let value = take_content(&mut message, number)?;
            let translated = match content {
                Content::Name(_) if value.is_empty() => continue,
                Content::Name(form) => {
                    let invalid = |_| Malformed(format!("field {number} is not valid UTF-8"));
                    translate(*form, str::from_utf8(value).map_err(invalid)?)?.into_bytes()
                }
                Content::Message(fields) => {
                    let mut inner = Vec::new();
                    fields.rewrite(value, &mut inner, translate)?;
                    inner
                }
            };
            out.extend_from_slice(unchanged);
            encode_key(number, wire_type, out);
            encode_varint(translated.len() as u64, out);
            out.extend_from_slice(&translated);
            pending = message;
        }
        out.extend_from_slice(pending);
        Ok(())
    }
}

impl Form {
    fn resolve(self, scope: &Scope, name: &str) -> String {
        match self {
            Self::Name(_) => scope.resolve(name).into_owned(),
            Self::Label(_) => scope.resolve_label(name).into_owned(),
            Self::Reference | Self::Vertex => match self.split(name) {
                Some((before, form, inner, after)) => {
                    format!("{before}/{}{after}", form.resolve(scope, inner))
                }
                None => name.to_owned(),
            },
            Self::Mixed => name.to_owned(),
        }
    }

    fn display(self, scope: &Scope, stored: &str) -> String {
        match self {
            Self::Name(_) => scope.display(stored).into_owned(),
            Self::Label(_) | Self::Mixed => scope.display_label(stored).into_owned(),
            Self::Reference | Self::Vertex => match self.split(stored) {
                Some((before, form, inner, after)) => {
                    format!("{before}/{}{after}", form.display(scope, inner))
                }
                // The subject of a finding about a deployment is its name alone.
                None => scope.display_label(stored).into_owned(),
            },
        }
    }

    /// Splits a reference to an object of a project into its kind, the form of its name, that name, and the rest.
    fn split(self, reference: &str) -> Option<(&str, Self, &str, &str)> {
        let (word, name) = reference.split_once('/').filter(|(_, name)| *name != "*")?;
        Some(match kind_of(word)? {
            kind @ (ObjectKind::Job | ObjectKind::Experiment) => (word, Self::Label(kind), name, ""),
            ObjectKind::Column if self == Self::Vertex => {
                let (view, column) = name.split_at(name.rfind(SEPARATOR)?);
                (word, Self::Name(ObjectKind::View), view, column)
            }
            kind => (word, Self::Name(kind), name, ""),
        })
    }
}
