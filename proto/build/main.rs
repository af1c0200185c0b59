//! Generates the wire types from every `.proto` file under `proto/`, without protoc.

mod rules;

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use prost_types::{FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto};

/// Root directory of the `.proto` files and their imports.
const ROOT: &str = "proto";

/// A third-party API package.
const FOREIGN: &str = "etcdserverpb";

/// Included in the descriptor set only: the `arrow-flight` crate provides its Rust code.
const FLIGHT: &str = "arrow.flight.protocol";

/// The files that only define options. Generated code and reflection omit them.
const OPTIONS: [&str; 2] = ["covey/v1/options.proto", "google/protobuf/descriptor.proto"];

/// The packages of the public services.
const PUBLIC: [&str; 3] = ["covey.v1", "inference", FLIGHT];

/// Message-typed values, boxed so that they do not increase the memory of numeric tables.
const BOXED_VALUES: [&str; 11] = [
    "bytes_value",
    "vector",
    "bool_list",
    "int64_list",
    "float64_list",
    "string_list",
    "timestamp_list",
    "int32_list",
    "float32_list",
    "bytes_list",
    "date_list",
];

/// Gives the service traits native async methods. The lifetime bounds that `async_trait` adds disable the compiler's trait cache, so it
/// would prove `Send` for the whole server again in every handler.
const NATIVE_ASYNC: &str = "#[trait_variant::make(Send)]";

/// The methods of `Features` that a node serves without the generated service.
const ONLINE_READS: [&str; 2] = ["GetOnlineFeatures", "StreamOnlineFeatures"];

/// The unary methods on hot paths, in any service. All others share the type-erased code in `src/unary.rs`.
const HOT_METHODS: [&str; 8] = [
    "FindNearest",
    "GetOnlineFeatures",
    "ModelInfer",
    "Predict",
    "Push",
    "ReadFeatures",
    "ReadFeaturesBatch",
    "Recommend",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={ROOT}");
    let mut files = Vec::new();
    collect(Path::new(ROOT), &mut files)?;
    files.sort();
    let mut compiler = protox::Compiler::new([ROOT])?;
    compiler
        .include_source_info(true)
        .include_imports(true)
        .open_files(files)?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    fs::write(
        out.join("rules.rs"),
        rules::generate(&compiler.descriptor_pool())?,
    )?;
    let mut descriptors = compiler.file_descriptor_set();
    descriptors.file.retain(|file| !OPTIONS.contains(&file.name()));
    for file in &mut descriptors.file {
        file.dependency.retain(|name| !OPTIONS.contains(&name.as_str()));
    }
    // Exclude the benchmark-only API from reflection.
    let mut served = descriptors.clone();
    served.file.retain(|file| file.package() != FOREIGN);
    let bytes = prost::Message::encode_to_vec(&served);
    fs::write(out.join("covey_descriptor.bin"), bytes)?;
    let lists = services(&served) + &streams(&served) + &boxed();
    fs::write(out.join("services.rs"), lists)?;
    generate_other_features(&served, &out.join("others"))?;
    descriptors.file.retain(|file| file.package() != FLIGHT);
    let boxed = BOXED_VALUES
        .iter()
        .map(|field| format!(".covey.v1.Value.kind.{field}"));
    boxed
        .fold(tonic_prost_build::configure(), tonic_prost_build::Builder::boxed)
        .trait_attribute(".", NATIVE_ASYNC)
        .bytes(".")
        .btree_map(".")
        .compile_fds(descriptors.clone())?;
    for file in descriptors.file.iter().filter(|file| file.package() != FOREIGN) {
        erase_unary_methods(file, &out, &[erase_client, erase_server])?;
    }
    Ok(())
}

/// Generates a server for `Features` without the online reads.
fn generate_other_features(served: &FileDescriptorSet, out: &Path) -> Result<(), Box<dyn Error>> {
    let mut services = served.file.iter().flat_map(|file| &file.service);
    let features = services.find(|service| service.name() == "Features");
    let mut features = features.ok_or("there is no service `Features`")?.clone();
    features
        .method
        .retain(|method| !ONLINE_READS.contains(&method.name()));
    let file = FileDescriptorProto {
        name: Some("others.proto".to_owned()),
        package: Some("covey.v1".to_owned()),
        syntax: Some("proto3".to_owned()),
        service: vec![features],
        ..FileDescriptorProto::default()
    };
    fs::create_dir_all(out)?;
    tonic_prost_build::configure()
        .build_client(false)
        .out_dir(out)
        .extern_path(".covey.v1", "crate::v1")
        .trait_attribute(".", NATIVE_ASYNC)
        .compile_fds(FileDescriptorSet {
            file: vec![file.clone()],
        })?;
    erase_unary_methods(&file, out, &[erase_server])
}

/// Edits the generated code of one method, given the qualified service name and the method name. Returns `None` if the code
/// does not have the expected form.
type Edit = fn(&mut String, &str, &str) -> Option<()>;

/// Applies `edits` to the unary methods of `file` that are not hot. tonic's generator has no option to replace their bodies.
fn erase_unary_methods(file: &FileDescriptorProto, out: &Path, edits: &[Edit]) -> Result<(), Box<dyn Error>> {
    let path = out.join(format!("{}.rs", file.package()));
    for service in &file.service {
        let mut code = fs::read_to_string(&path)?;
        let service_name = format!("{}.{}", file.package(), service.name());
        for method in &service.method {
            let name = method.name();
            if method.client_streaming() || method.server_streaming() || HOT_METHODS.contains(&name) {
                continue;
            }
            for edit in edits {
                edit(&mut code, &service_name, name)
                    .ok_or_else(|| format!("unexpected generated code for {service_name}/{name}"))?;
            }
        }
        fs::write(&path, code)?;
    }
    Ok(())
}

/// Replaces the body of a client method with a call to `unary::call`.
fn erase_client(code: &mut String, service: &str, name: &str) -> Option<()> {
    let path = format!("\"/{service}/{name}\"");
    let mut uses = code.match_indices(&path).map(|(position, _)| position);
    let position = uses.find(|&position| code[..position].trim_end().ends_with("from_static("))?;
    let start = code[..position].rfind("self.inner")?;
    let end = end_of(code, position, "self.inner.unary(req, path, codec).await")?;
    let body = format!(
        "let method = crate::unary::Method {{ path: {path}, service: {service:?}, name: {name:?} }};
            let request = request.into_request().map(crate::unary::Erased::new);
            let (codec, into_message) = crate::unary::ErasedCodec::decoding();
            Ok(crate::unary::call(&mut self.inner, method, request, codec).await?.map(into_message))"
    );
    code.replace_range(start..end, &body);
    Some(())
}

/// Replaces the request handling in a server's match arm with a call to `unary::serve`.
fn erase_server(code: &mut String, service: &str, name: &str) -> Option<()> {
    let arm = code.find(&format!("\"/{service}/{name}\" =>"))?;
    let start = arm + code[arm..].find("let accept_compression_encodings")?;
    let end = end_of(code, start, "Box::pin(fut)")?;
    let body = format!(
        "crate::unary::serve({name}Svc(self.inner.clone()), req, crate::unary::Settings {{
            compression: (self.accept_compression_encodings, self.send_compression_encodings),
            bytes_max: (self.max_decoding_message_size, self.max_encoding_message_size),
        }})"
    );
    code.replace_range(start..end, &body);
    Some(())
}

/// The position after the first occurrence of `text` at or after `start`.
fn end_of(code: &str, start: usize, text: &str) -> Option<usize> {
    Some(start + code[start..].find(text)? + text.len())
}

/// Generates the list of boxed values.
fn boxed() -> String {
    let names = BOXED_VALUES.map(|field| format!("Value.{field}"));
    format!("/// The boxed message fields, as `Message.field`.\npub const BOXED: &[&str] = &{names:?};\n")
}

/// Generates the list of public services.
fn services(served: &FileDescriptorSet) -> String {
    let public = served.file.iter().filter(|file| PUBLIC.contains(&file.package()));
    let names = public.flat_map(|file| {
        let name = |service: &ServiceDescriptorProto| format!("{}.{}", file.package(), service.name());
        file.service.iter().map(name)
    });
    let names: Vec<String> = names.collect();
    format!("/// The names of the public services.\npub const SERVICES: &[&str] = &{names:?};\n")
}

/// Generates the lists of client-streaming and server-streaming method paths.
fn streams(served: &FileDescriptorSet) -> String {
    let list = |name: &str, direction: &str, streams: fn(&MethodDescriptorProto) -> bool| {
        let mut paths = Vec::new();
        for file in &served.file {
            for service in &file.service {
                let streaming = service.method.iter().filter(|method| streams(method));
                let path = |method: &MethodDescriptorProto| {
                    format!("/{}.{}/{}", file.package(), service.name(), method.name())
                };
                paths.extend(streaming.map(path));
            }
        }
        format!(
            "/// The paths of the calls whose {direction} is a stream.\npub const {name}: &[&str] = &{paths:?};\n"
        )
    };
    list(
        "CLIENT_STREAMS",
        "request",
        MethodDescriptorProto::client_streaming,
    ) + &list(
        "SERVER_STREAMS",
        "response",
        MethodDescriptorProto::server_streaming,
    )
}

/// Adds the `.proto` files below `directory`, and tells cargo to watch each directory.
fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={}", directory.display());
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
