//! Generates the access tables from the options in `covey/v1/options.proto`, and rejects an RPC or a field that lacks one.

use std::collections::BTreeSet;

use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value,
};

use crate::PUBLIC;

/// A string field whose name ends with one of these words may name an object.
const NAME_WORDS: &str = "name names id view views model models service services dataset datasets deployment deployments \
    entity entities pipeline pipelines monitor monitors job jobs experiment experiments source stream object objects subject rule";

/// Messages that hold values, name files, or describe a feature.
const SENSITIVE_MESSAGES: [&str; 6] = [
    "covey.v1.QualitySegment",
    "covey.v1.Value",
    "covey.v1.Artifact",
    "covey.v1.FeatureScore",
    "covey.v1.Explanations",
    "covey.v1.ModelReport.Slice",
];

/// The source of `RPCS`, `PII_HANDLING` and `NAMES`, or all violations.
pub(crate) fn generate(pool: &DescriptorPool) -> Result<String, String> {
    let mut rules = Rules {
        pool,
        errors: Vec::new(),
    };
    let services = pool.services().filter(|it| PUBLIC.contains(&it.package_name()));
    let methods: Vec<_> = services.flat_map(|it| it.methods().collect::<Vec<_>>()).collect();
    let rows: String = methods.iter().map(|it| rules.row(it, &methods)).collect();
    let pii: String = methods.iter().filter_map(|it| rules.pii(it)).collect();
    let mut names = String::new();
    for message in pool.all_messages() {
        if ["covey.v1", "inference"].contains(&message.package_name())
            && !message.full_name().contains("RpcRule")
        {
            names.extend(message.fields().filter_map(|it| rules.name(&it)));
        }
    }
    if !rules.errors.is_empty() {
        return Err(rules.errors.join("; "));
    }
    Ok(format!(
        "const RPCS: &[Row] = &[\n{rows}];\n\
         /// Every call whose response contains values, files or feature statistics.\n\
         pub const PII_HANDLING: &[(&str, PiiHandling)] = &[\n{pii}];\n\
         pub(super) const NAMES: &[(&str, Form)] = &[\n{names}];\n"
    ))
}

struct Rules<'a> {
    pool: &'a DescriptorPool,
    errors: Vec<String>,
}

impl Rules<'_> {
    /// The values of an option. An enum value is its name.
    fn option(&self, options: &DynamicMessage, name: &str) -> Vec<Value> {
        let extension = self.pool.get_extension_by_name(&format!("covey.v1.{name}"));
        let extension = extension.expect("options.proto defines every option");
        if !options.has_extension(&extension) {
            return Vec::new();
        }
        let value = options.get_extension(&extension).into_owned();
        let values = value
            .as_list()
            .map_or_else(|| vec![value.clone()], <[Value]>::to_vec);
        values
            .into_iter()
            .map(|it| named(it, &extension.kind()))
            .collect()
    }

    fn row(&mut self, method: &MethodDescriptor, all: &[MethodDescriptor]) -> String {
        let call = call_name(method);
        let options = method.options();
        let other = self.option(&options, "permissions_of").pop();
        let other = other.and_then(|name| all.iter().find(|it| name.as_str() == Some(&call_name(it))));
        let permissions = self.option(&other.unwrap_or(method).options(), "permission");
        let permissions: Vec<_> = permissions
            .iter()
            .filter_map(Value::as_message)
            .map(permission)
            .collect();
        let traits = self.option(&options, "traits");
        let traits = traits.iter().filter_map(Value::as_str).map(variant);
        let (open, traits): (Vec<_>, Vec<_>) =
            traits.partition(|it| ["Public", "Authenticated"].contains(&it.as_str()));
        let requirement = match (open.as_slice(), permissions.is_empty()) {
            ([], false) => format!("Permissions(&[{}])", permissions.join(", ")),
            ([open], true) => open.clone(),
            _ => {
                self.errors.push(format!(
                    "{call} needs either `(permission)`, or `(traits)` with PUBLIC or AUTHENTICATED"
                ));
                return String::new();
            }
        };
        let traits: String = traits.iter().map(|it| format!("Trait::{it}, ")).collect();
        let name = self.option(&options, "request_name").first().and_then(form);
        let name = name.map_or_else(|| "None".to_owned(), |it| format!("Some({it})"));
        format!(
            "Row {{ call: {call:?}, requirement: AccessRequirement::{requirement}, traits: &[{traits}], request_name: {name} }},\n"
        )
    }

    fn pii(&mut self, method: &MethodDescriptor) -> Option<String> {
        let call = call_name(method);
        let declared = self.option(&method.options(), "pii").pop();
        if declared.is_some() != exposes_values(&method.output(), &mut BTreeSet::new()) {
            self.errors.push(format!(
                "{call} needs `(pii)` exactly if its response can hold values, files or statistics"
            ));
        }
        Some(match text(declared?.as_message()?, "source").as_str() {
            "" => format!("({call:?}, PiiHandling::Masked),\n"),
            source => format!("({call:?}, PiiHandling::Elsewhere({source:?})),\n"),
        })
    }

    fn name(&mut self, field: &FieldDescriptor) -> Option<String> {
        let declared = self.option(&field.options(), "object_name").pop();
        let key = match field.kind() {
            Kind::Message(entry) if field.is_map() => Some(entry.map_entry_key_field()),
            _ => None,
        };
        let holder = key.as_ref().unwrap_or(field);
        let last_word = field.name().rsplit('_').next();
        let may_be_name =
            field.kind() == Kind::String && NAME_WORDS.split(' ').any(|it| Some(it) == last_word);
        if declared.is_none() && may_be_name || declared.is_some() && holder.kind() != Kind::String {
            self.errors.push(format!(
                "{} needs `(object_name)` exactly if it is a string that may name an object",
                field.full_name()
            ));
        }
        Some(format!("(\".{}\", {}),\n", holder.full_name(), form(&declared?)?))
    }
}

fn call_name(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().full_name(), method.name())
}

/// Replaces the number of an enum value with its name.
fn named(value: Value, kind: &Kind) -> Value {
    let name = value
        .as_enum_number()
        .and_then(|number| kind.as_enum()?.get_value(number));
    name.map_or(value, |it| Value::String(it.name().to_owned()))
}

/// A string or enum field.
fn text(message: &DynamicMessage, name: &str) -> String {
    let found = message.fields().find(|(field, _)| field.name() == name);
    let value = found.map(|(field, value)| named(value.clone(), &field.kind()));
    value
        .as_ref()
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned()
}

/// The Rust variant for a name such as `READ_ONLY` or `view`.
fn variant(name: &str) -> String {
    let words = name.split('_').filter_map(|word| word.split_at_checked(1));
    words
        .map(|(first, rest)| first.to_uppercase() + &rest.to_lowercase())
        .collect()
}

fn permission(rule: &DynamicMessage) -> String {
    let [action, kind, extent] = ["action", "kind", "extent"].map(|field| variant(&text(rule, field)));
    let each = text(rule, "each");
    let (name, when) = if each.is_empty() {
        (text(rule, "name"), text(rule, "when"))
    } else {
        (each.clone(), each)
    };
    let extent = if extent.is_empty() { "Cluster" } else { &extent };
    format!(
        "RequiredPermission {{ action: Action::{action}, kind: ObjectKind::{kind}, name: {name:?}, when: {when:?}, extent: Extent::{extent} }}"
    )
}

/// The `Form` of an object name; `None` if it is not translated.
fn form(name: &Value) -> Option<String> {
    let name = variant(name.as_str()?);
    match name.as_str() {
        "Untranslated" => None,
        "Reference" | "Vertex" | "Mixed" => Some(format!("Form::{name}")),
        "Job" | "Experiment" => Some(format!("Form::Label(ObjectKind::{name})")),
        _ => Some(format!("Form::Name(ObjectKind::{name})")),
    }
}

/// Whether a message holds bytes or one of [`SENSITIVE_MESSAGES`].
fn exposes_values(message: &MessageDescriptor, seen: &mut BTreeSet<String>) -> bool {
    SENSITIVE_MESSAGES.contains(&message.full_name())
        || seen.insert(message.full_name().to_owned())
            && message.fields().any(|field| match field.kind() {
                Kind::Message(inner) => exposes_values(&inner, seen),
                kind => kind == Kind::Bytes,
            })
}
