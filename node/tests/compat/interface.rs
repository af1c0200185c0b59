//! The gRPC interface of a release: every field and method that it had must still exist with the same number, name and type.
//!
//! This includes the protocol between nodes, because nodes of two releases can form one cluster.

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet, MethodDescriptorProto,
    ServiceDescriptorProto,
};

use crate::compat::record::{self, INTERFACE, Record};

/// The interface of the built binary.
pub(crate) fn built() -> Record {
    describe(&descriptors())
}

fn descriptors() -> FileDescriptorSet {
    FileDescriptorSet::decode(covey_proto::FILE_DESCRIPTOR_SET).unwrap()
}

fn describe(descriptors: &FileDescriptorSet) -> Record {
    let mut record = Record::new();
    for file in &descriptors.file {
        let package = file.package();
        for message in &file.message_type {
            add_message(&mut record, package, message);
        }
        for values in &file.enum_type {
            add_enum(&mut record, package, values);
        }
        for service in &file.service {
            add_service(&mut record, package, service);
        }
    }
    record
}

fn add_message(record: &mut Record, scope: &str, message: &DescriptorProto) {
    let name = format!("{scope}.{}", message.name());
    let field = |field: &FieldDescriptorProto| {
        let index = if field.proto3_optional() { None } else { field.oneof_index };
        let oneof = index.and_then(|index| message.oneof_decl.get(usize::try_from(index).unwrap()));
        let oneof = oneof.map_or(String::new(), |oneof| format!(" in {}", oneof.name()));
        format!("{} {} {}{oneof}", field.number(), field.name(), type_of(field))
    };
    let fields = message.field.iter().map(field).collect();
    record.insert(format!("message {name}"), fields);
    for nested in &message.nested_type {
        add_message(record, &name, nested);
    }
    for values in &message.enum_type {
        add_enum(record, &name, values);
    }
}

/// The type of a field, for instance `repeated covey.v1.Value`.
fn type_of(field: &FieldDescriptorProto) -> String {
    let label = match field.label() {
        Label::Repeated => "repeated ",
        Label::Required => "required ",
        Label::Optional if field.proto3_optional() => "optional ",
        Label::Optional => "",
    };
    let name = match field.r#type() {
        Type::Message | Type::Enum | Type::Group => field.type_name().trim_start_matches('.').to_owned(),
        plain => plain
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_ascii_lowercase(),
    };
    label.to_owned() + &name
}

fn add_enum(record: &mut Record, scope: &str, values: &EnumDescriptorProto) {
    let numbered = values.value.iter();
    let numbered = numbered.map(|value| format!("{} {}", value.number(), value.name()));
    record.insert(format!("enum {scope}.{}", values.name()), numbered.collect());
}

fn add_service(record: &mut Record, package: &str, service: &ServiceDescriptorProto) {
    let side = |is_stream: bool, name: &str| {
        let stream = if is_stream { "stream " } else { "" };
        stream.to_owned() + name.trim_start_matches('.')
    };
    let method = |method: &MethodDescriptorProto| {
        let input = side(method.client_streaming(), method.input_type());
        let output = side(method.server_streaming(), method.output_type());
        format!("{} {input} -> {output}", method.name())
    };
    let methods = service.method.iter().map(method).collect();
    record.insert(format!("service {package}.{}", service.name()), methods);
}

/// The parts of the released interface that are missing or changed.
fn breaking_changes(released: &Record, current: &Record) -> Vec<String> {
    let mut lost = Vec::new();
    for (name, parts) in released {
        let Some(current) = current.get(name) else {
            lost.push(name.clone());
            continue;
        };
        for part in parts.difference(current) {
            // The current part with the same number, or, for a method, with the same name.
            let first = |part: &str| part.split(' ').next().map(str::to_owned);
            let replacement = current.iter().find(|other| first(other) == first(part));
            let replacement = replacement.map_or("nothing", String::as_str);
            lost.push(format!("{name}: `{part}`, now {replacement}"));
        }
    }
    lost
}

#[test]
fn the_released_grpc_interface_is_preserved() {
    let current = built();
    for (commit, released) in record::all(INTERFACE) {
        let lost = breaking_changes(&released, &current);
        assert!(lost.is_empty(), "since {commit}:\n{}", lost.join("\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the breaking changes that `change` would cause in the current interface.
    fn broken_by(change: impl FnOnce(&mut FileDescriptorSet)) -> Vec<String> {
        let mut changed = descriptors();
        change(&mut changed);
        breaking_changes(&built(), &describe(&changed))
    }

    fn push_request(descriptors: &mut FileDescriptorSet) -> &mut DescriptorProto {
        let mut messages = descriptors
            .file
            .iter_mut()
            .flat_map(|file| &mut file.message_type);
        messages.find(|message| message.name() == "PushRequest").unwrap()
    }

    #[test]
    fn additions_are_compatible() {
        let added = broken_by(|descriptors| {
            let request = push_request(descriptors);
            let mut more = request.field[0].clone();
            more.number = Some(99);
            more.name = Some("more".to_owned());
            request.field.push(more);
        });
        assert!(added.is_empty(), "{added:?}");
    }

    #[test]
    fn a_changed_field_number_name_type_or_label_is_reported() {
        let view = |change: fn(&mut FieldDescriptorProto)| {
            broken_by(|descriptors| change(&mut push_request(descriptors).field[0]))
        };
        let lost = "message covey.v1.PushRequest: `1 view string`, now ";
        assert_eq!(
            view(|field| field.name = Some("table".to_owned())),
            [format!("{lost}1 table string")]
        );
        assert_eq!(
            view(|field| field.set_type(Type::Bytes)),
            [format!("{lost}1 view bytes")]
        );
        assert_eq!(
            view(|field| field.set_label(Label::Repeated)),
            [format!("{lost}1 view repeated string")]
        );
        assert_eq!(view(|field| field.number = Some(99)), [format!("{lost}nothing")]);
    }

    #[test]
    fn a_field_leaving_its_oneof_and_a_removed_message_or_enum_value_are_reported() {
        let edit_value_message = |descriptors: &mut FileDescriptorSet, change: fn(&mut DescriptorProto)| {
            let messages = descriptors
                .file
                .iter_mut()
                .flat_map(|file| &mut file.message_type);
            messages
                .filter(|message| message.name() == "Value")
                .for_each(change);
        };
        let moved = broken_by(|descriptors| {
            edit_value_message(descriptors, |value| value.field[0].oneof_index = None);
        });
        assert_eq!(moved.len(), 1, "{moved:?}");
        let removed = broken_by(|descriptors| {
            descriptors
                .file
                .iter_mut()
                .for_each(|file| file.message_type.retain(|message| message.name() != "Value"));
        });
        assert_eq!(removed, ["message covey.v1.Value"]);
        let fewer = broken_by(|descriptors| {
            let mut enums = descriptors.file.iter_mut().flat_map(|file| &mut file.enum_type);
            enums
                .find(|values| values.name() == "NodeState")
                .unwrap()
                .value
                .pop();
        });
        assert_eq!(fewer.len(), 1, "{fewer:?}");
    }

    #[test]
    fn a_changed_streaming_mode_or_response_type_is_reported() {
        let method = |change: fn(&mut MethodDescriptorProto)| {
            broken_by(|descriptors| {
                let services = descriptors.file.iter_mut().flat_map(|file| &mut file.service);
                let mut methods = services.flat_map(|service| &mut service.method);
                change(methods.find(|method| method.name() == "Predict").unwrap());
            })
        };
        assert_eq!(method(|predict| predict.server_streaming = Some(true)).len(), 1);
        assert_eq!(
            method(|predict| predict.output_type = Some(".covey.v1.Value".to_owned())).len(),
            1
        );
    }
}
