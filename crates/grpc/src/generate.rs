//! Generates the files in `generated/` from those in `proto/`. They are in the repository, so that a build of the program does not
//! compile the generator. `protox` parses the files, so `protoc` is not needed.

use std::error::Error;
use std::fs;
use std::path::Path;

use prost::Message;

const SERVICES: [&str; 5] = ["producer", "consumer", "admin", "queue", "lookup"];

fn generate(proto: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    let files = SERVICES.map(|name| proto.join(format!("distributedlog/v1/{name}.proto")));
    let descriptors = protox::compile(&files, [proto])?;
    // Reflection sends these descriptors to clients.
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    tonic_prost_build::configure()
        .bytes(".")
        .build_transport(false)
        .out_dir(out)
        .compile_fds(descriptors)?;
    Ok(())
}

#[test]
fn the_generated_files_match_the_proto_files() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (proto, stored) = (root.join("../../proto"), root.join("generated"));
    if std::env::var_os("WRITE_GRPC").is_some() {
        return generate(&proto, &stored);
    }
    let fresh = tempfile::tempdir()?;
    generate(&proto, fresh.path())?;
    for name in ["descriptors.bin", "distributedlog.v1.rs"] {
        let is_current = fs::read(stored.join(name))? == fs::read(fresh.path().join(name))?;
        assert!(
            is_current,
            "{name} is not up to date: run WRITE_GRPC=1 cargo test -p dlog-grpc --lib generated"
        );
    }
    Ok(())
}
