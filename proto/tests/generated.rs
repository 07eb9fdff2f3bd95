//! The services in `src/generated` are what the proto files say. They lie among the sources, since what compiles them
//! takes longer than they do themselves.
//!
//! After a change of a proto file: `ORCH_GENERATE=1 cargo test --package proto --test generated`.

use std::fs;
use std::path::Path;

#[test]
fn generated_services_are_those_of_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = ["orch/v1/control.proto", "orch/v1/agent.proto", "orch/v1/raft.proto"];
    let set = protox::compile(files, [root]).expect("the proto files compile");
    let fresh = tempfile::tempdir().expect("a directory");
    let generator = tonic_prost_build::configure().bytes(".");
    let generator = generator.codec_path("crate::grpc::Codec").out_dir(fresh.path());
    generator.compile_fds(set).expect("services can be made of them");
    let fresh = fs::read_to_string(fresh.path().join("orch.v1.rs")).expect("they were written");
    let kept = root.join("src/generated/orch.v1.rs");
    if std::env::var_os("ORCH_GENERATE").is_some() {
        fs::write(&kept, fresh).expect("the sources can be written");
    } else {
        assert!(fresh == fs::read_to_string(&kept).expect("they are kept"), "see this test's head");
    }
}
