//! Generates the Rust code of the wire messages and services from our `.proto` files.
//!
//! The generated code is committed, so that a build needs neither `protoc` nor a build script. A
//! test regenerates it and fails if the committed files differ.
//!
//! The message structs and the tables of `tables` go to `crates/core/proto`. The services go
//! to `crates/serving/rpc`, as one static per method that names its request and response types.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use prost_build::{Module, Service, ServiceGenerator};
use protox::prost_reflect::prost_types::FileDescriptorSet;

use crate::tables;

/// The `.proto` files to compile. Their imports are resolved in the same directory.
const FILES: [&str; 16] = [
    "authpb.proto",
    "etcdserver.proto",
    "health.proto",
    "leasepb.proto",
    "membershippb.proto",
    "mvccpb.proto",
    "otlp.proto",
    "quorate.proto",
    "raft_internal.proto",
    "raftpb.proto",
    "rpc.proto",
    "snappb.proto",
    "v3electionpb.proto",
    "v3lockpb.proto",
    "versionpb.proto",
    "walpb.proto",
];

/// Maps each proto package to the Rust module that holds its messages, for use in the service code.
const PACKAGES: [(&str, &str); 7] = [
    (".etcdserverpb", "::proto::etcdserverpb"),
    (".grpc.health.v1", "::proto::health"),
    (".mvccpb", "::proto::mvccpb"),
    (".opentelemetry.proto.collector.trace.v1", "::proto::otlp"),
    (".quorate.v1", "::proto::quorate::v1"),
    (".v3electionpb", "::proto::v3electionpb"),
    (".v3lockpb", "::proto::v3lockpb"),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is in the workspace").into()
}

/// Regenerates the files in `crates/core/proto` and `crates/serving/rpc`.
pub(crate) fn write() -> Result<()> {
    let root = root();
    generate(
        &root,
        &root.join("crates/core/proto/src/generated"),
        &root.join("crates/serving/rpc/src/generated"),
    )
}

fn generate(root: &Path, messages: &Path, services: &Path) -> Result<()> {
    let protos = root.join("crates/core/proto/proto");
    let descriptors = protox::compile(FILES, [&protos]).context("compiling the proto files")?;
    for directory in [messages, services] {
        if directory.exists() {
            fs::remove_dir_all(directory)?;
        }
        fs::create_dir_all(directory)?;
    }

    let mut config = prost_build::Config::new();
    config.out_dir(messages).bytes(["."]).disable_comments(["."]);
    config.compile_fds(descriptors.clone()).context("generating messages")?;
    fs::write(messages.join("json.rs"), tables::json(&descriptors)?)?;
    fs::write(messages.join("methods.rs"), tables::methods(&descriptors)?)?;
    fs::write(messages.join("shapes.rs"), tables::shapes(&descriptors)?)?;

    fs::write(services.join("services.rs"), generate_services(descriptors)?)?;
    Ok(())
}

/// Generates the service code of all packages as one file.
fn generate_services(descriptors: FileDescriptorSet) -> Result<String> {
    let mut config = prost_build::Config::new();
    config.service_generator(Box::new(Methods));
    for (package, path) in PACKAGES {
        config.extern_path(package, path);
    }
    let files = descriptors.file.into_iter().filter(|file| !file.service.is_empty());
    let files = files.map(|file| (Module::from_protobuf_package_name(file.package()), file));
    let modules = config.generate(files.collect()).context("generating services")?;
    let modules: BTreeMap<String, String> =
        modules.into_iter().map(|(module, text)| (module.to_string(), text)).collect();
    Ok(modules.into_values().collect())
}

/// Writes a module for each service, with a static for each method.
struct Methods;

impl ServiceGenerator for Methods {
    fn generate(&mut self, service: Service, out: &mut String) {
        let name = format!("{}.{}", service.package, service.proto_name);
        *out += &format!("/// `{name}`\npub mod {} {{\n", snake_case(&service.name));
        for method in service.methods {
            let kind = match (method.client_streaming, method.server_streaming) {
                (false, false) => "Unary",
                (false, true) => "ServerStreaming",
                (true, true) => "BidirectionalStreaming",
                (true, false) => panic!("{}: `rpc` does not support client streaming", method.name),
            };
            let (constant, path) =
                (method.name.to_uppercase(), format!("/{name}/{}", method.proto_name));
            let (request, response) = (method.input_type, method.output_type);
            *out += &format!(
                "/// `{path}`\npub static {constant}: crate::Method<crate::{kind}, {request}, \
                 {response}> = crate::Method::new({path:?});\n"
            );
        }
        *out += "}\n";
    }
}

/// Converts a service name to a module name: `TraceService` becomes `trace_service`.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(directory: &Path) -> BTreeMap<String, String> {
        fs::read_dir(directory)
            .unwrap()
            .map(|file| {
                let path = file.unwrap().path();
                let name = path.file_name().unwrap().to_string_lossy().into_owned();
                (name, fs::read_to_string(&path).unwrap())
            })
            .collect()
    }

    #[test]
    fn generated_code_is_current() {
        let scratch = tempfile::tempdir().unwrap();
        let (messages, services) = (scratch.path().join("messages"), scratch.path().join("rpc"));
        let root = root();
        generate(&root, &messages, &services).unwrap();
        for (fresh, committed) in [
            (messages, root.join("crates/core/proto/src/generated")),
            (services, root.join("crates/serving/rpc/src/generated")),
        ] {
            let (fresh, committed) = (contents(&fresh), contents(&committed));
            assert_eq!(fresh.keys().collect::<Vec<_>>(), committed.keys().collect::<Vec<_>>());
            for (name, text) in &fresh {
                assert!(committed[name] == *text, "{name} is stale: run `cargo xtask codegen`");
            }
        }
    }
}
