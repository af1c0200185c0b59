//! Links RocksDB and generates its bindings.
//!
//! Development and tuning builds use a prebuilt shared library if one is installed. Release builds always compile the sources, because the
//! prebuilt library needs its own C++ runtime and has no hardware CRC-32C.
//!
//! The sources come from the upstream `librocksdb-sys` package. Upstream compiles 340 files separately; compiling them in groups
//! (a unity build) takes a quarter of the time. The library is always optimized, and all profiles share one copy.

use std::error::Error;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, path};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const FILES_PER_UNIT: usize = 35;
/// The compiler needs up to 2 GiB for one unit.
const CONCURRENT_UNITS_MAX: usize = 5;

const FLAGS: &[&str] = &[
    "-std=c++20",
    "-w",
    // With -fPIC, the compiler does not inline functions that a shared library could interpose.
    "-fPIE",
    "-includecstdint",
    // Covey does not read the per-thread counters that RocksDB updates at every iterator step.
    "-DNPERF_CONTEXT",
    "-DNIOSTATS_CONTEXT",
    "-DNDEBUG=1",
    "-DLZ4=1",
    "-DHAVE_ALIGNED_NEW",
    "-DHAVE_UINT128_EXTENSION",
    "-DROCKSDB_PLATFORM_POSIX",
    "-DROCKSDB_LIB_IO_POSIX",
];

const LINUX_FLAGS: &[&str] = &[
    "-DOS_LINUX",
    "-DROCKSDB_SCHED_GETCPU_PRESENT",
    "-DROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "-DROCKSDB_FALLOCATE_PRESENT",
    "-DROCKSDB_RANGESYNC_PRESENT",
];

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=upstream/Cargo.lock");
    let (os_flags, cpp_library) = match env::var("CARGO_CFG_TARGET_OS")?.as_str() {
        "linux" => (LINUX_FLAGS, "stdc++"),
        "macos" => (&["-DOS_MACOSX"][..], "c++"),
        other => return Err(format!("unsupported target OS {other:?}: use Linux or macOS").into()),
    };
    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    let root = library_root(&out_dir);
    let headers = match prebuilt_prefix(&root, &out_dir)? {
        Some(prefix) => link_prebuilt(&prefix),
        None => link_compiled(&root, &[FLAGS, os_flags].concat())?,
    };
    bindgen::Builder::default()
        .header(headers.join("rocksdb/c.h").to_string_lossy())
        .allowlist_item("rocksdb_.*")
        .generate_comments(false)
        .generate()?
        .write_to_file(out_dir.join("bindings.rs"))?;
    println!("cargo::rustc-link-lib=dylib={cpp_library}");
    println!("cargo::metadata=include={}", headers.display());
    Ok(())
}

/// Returns `target/rocksdb`, which all profiles share.
fn library_root(out_dir: &Path) -> PathBuf {
    let build = out_dir.ancestors().find(|path| path.ends_with("build"));
    let target = build.and_then(|path| path.ancestors().nth(2)).unwrap_or(out_dir);
    target.join("rocksdb")
}

/// Returns the prefix in which `deploy/prerequisites.sh` installed this version, if this build may use it.
fn prebuilt_prefix(root: &Path, out_dir: &Path) -> Result<Option<PathBuf>> {
    println!("cargo::rerun-if-env-changed=COVEY_ROCKSDB");
    println!("cargo::rerun-if-env-changed=RUSTC_WRAPPER");
    match env::var("COVEY_ROCKSDB").unwrap_or_default().as_str() {
        "" => {}
        "source" => return Ok(None),
        other => return Err(format!("COVEY_ROCKSDB is {other:?}: set it to \"source\" or unset it").into()),
    }
    let (_, version) = env!("CARGO_PKG_VERSION")
        .split_once('+')
        .ok_or("the package version does not name a RocksDB version")?;
    let prefix = root.join("prebuilt");
    let library = prefix.join(format!("lib/librocksdb.so.{version}"));
    // A build script cannot set the run-time search path of its dependents, so the workspace's compiler wrapper does.
    let has_wrapper = env::var("RUSTC_WRAPPER").is_ok_and(|path| path.ends_with(".cargo/rustc.sh"));
    // `PROFILE` names only the profile that a custom one inherits from.
    let is_tuning = out_dir.starts_with(root.with_file_name("tuning"));
    let is_release = env::var("PROFILE")? != "debug" && !is_tuning;
    if is_release || !has_wrapper || !library.exists() {
        return Ok(None);
    }
    println!("cargo::rerun-if-changed={}", library.display());
    Ok(Some(prefix))
}

/// Links the shared library in `prefix`, and returns its include directory.
fn link_prebuilt(prefix: &Path) -> PathBuf {
    println!("cargo::rustc-link-search=native={}/lib", prefix.display());
    println!("cargo::rustc-link-lib=dylib=rocksdb");
    prefix.join("include")
}

/// Links the static library, which is compiled unless it is cached, and returns its include directory.
fn link_compiled(root: &Path, flags: &[&str]) -> Result<PathBuf> {
    let package = upstream_package()?;
    let cache = cache_directory(root, &package, flags)?;
    let lock = File::create(cache.join("lock"))?;
    lock.lock()?;
    if !cache.join("librocksdb.a").exists() {
        compile(&package, flags, &cache)?;
    }
    println!("cargo::rustc-link-search=native={}", cache.display());
    println!("cargo::rustc-link-lib=static=rocksdb");
    Ok(package.join("rocksdb/include"))
}

/// Has Cargo fetch and verify the upstream package. It cannot be a dependency, because this package replaces it.
fn upstream_package() -> Result<PathBuf> {
    let output = Command::new(env::var("CARGO")?)
        .args(["metadata", "--locked", "--format-version=1"])
        .arg("--manifest-path=upstream/Cargo.toml")
        .args(["--filter-platform", &env::var("HOST")?])
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err("cannot fetch the RocksDB sources; see Cargo's error above".into());
    }
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let directory = packages
        .find(|package| package["name"] == "librocksdb-sys")
        .and_then(|package| Path::new(package["manifest_path"].as_str()?).parent())
        .ok_or("upstream/Cargo.toml does not depend on librocksdb-sys")?;
    Ok(directory.to_owned())
}

/// Creates `target/rocksdb/HASH`, where the hash covers the sources, the compiler and its flags.
fn cache_directory(root: &Path, package: &Path, flags: &[&str]) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    (package.file_name(), flags, include_str!("src/crc32c.cc")).hash(&mut hasher);
    for name in ["TARGET", "CXX", "CXXFLAGS"] {
        println!("cargo::rerun-if-env-changed={name}");
        env::var_os(name).hash(&mut hasher);
    }
    let directory = root.join(format!("{:016x}", hasher.finish()));
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Writes `librocksdb.a` to `cache` atomically.
fn compile(package: &Path, flags: &[&str], cache: &Path) -> Result<()> {
    let work = cache.join("work");
    fs::create_dir_all(&work)?;
    let mut build = cc::Build::new();
    build
        .cpp(true)
        .opt_level(2)
        .debug(false)
        .inherit_rustflags(false)
        .cargo_metadata(false)
        .out_dir(&work)
        .flags(flags)
        .include(package.join("rocksdb"))
        .include(package.join("rocksdb/include"))
        .include(package.join("rocksdb/third-party/gtest-1.8.1/fused-src"))
        .include(env::var("DEP_LZ4_INCLUDE")?);
    let mut objects = Vec::new();
    for units in write_units(package, &work)?.chunks(CONCURRENT_UNITS_MAX) {
        objects.extend(build.clone().files(units).try_compile_intermediates()?);
    }
    build.objects(objects).try_compile("rocksdb")?;
    fs::rename(work.join("librocksdb.a"), cache.join("librocksdb.a"))?;
    Ok(fs::remove_dir_all(work)?)
}

/// Writes the translation units, each of which includes a group of source files.
fn write_units(package: &Path, work: &Path) -> Result<Vec<PathBuf>> {
    let is_x86_64 = env::var("CARGO_CFG_TARGET_ARCH")? == "x86_64";
    let crc32c = path::absolute("src/crc32c.cc")?;
    let includes: Vec<String> = fs::read_to_string(package.join("rocksdb_lib_sources.txt"))?
        .split_whitespace()
        .map(|source| match source {
            "util/build_version.cc" => package.join("build_version.cc"),
            "util/crc32c.cc" if is_x86_64 => crc32c.clone(),
            _ => PathBuf::from(source),
        })
        .map(|source| format!("#include \"{}\"\n", source.display()))
        .collect();
    let mut units = Vec::new();
    for (index, group) in includes.chunks(FILES_PER_UNIT).enumerate() {
        let unit = work.join(format!("unit-{index}.cc"));
        fs::write(&unit, group.concat())?;
        units.push(unit);
    }
    Ok(units)
}
