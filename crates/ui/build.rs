//! Compresses the files of `web/` into the program, under a name that changes with their content.
//!
//! Needs no tools and no network: the browser gets the sources unchanged, with all modules bundled in one file.

#![expect(clippy::disallowed_macros, clippy::disallowed_methods, reason = "a build script may block")]

mod bundle;

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use flate2::{Compression, GzBuilder};
use sha2::{Digest as _, Sha256};

/// The files that are served, by extension, with their content types. Other files are for developers.
const TYPES: [(&str, &str); 4] = [
    ("css", "text/css; charset=utf-8"),
    ("js", "text/javascript; charset=utf-8"),
    ("mjs", "text/javascript; charset=utf-8"),
    ("svg", "image/svg+xml"),
];

/// The module that starts the page; it is served together with all that it imports.
const ENTRY: &str = "main.js";

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=bundle.rs");
    println!("cargo:rerun-if-changed=web");
    let variable = |name: &str| PathBuf::from(std::env::var_os(name).expect("cargo sets it"));
    let (web, out) = (variable("CARGO_MANIFEST_DIR").join("web"), variable("OUT_DIR"));
    let mut files = Vec::new();
    collect(&web, &mut files);
    files.sort();
    let mut digest = Sha256::new();
    let mut table = String::new();
    for (at, file) in files.iter().enumerate() {
        let Some(content_type) = content_type(file) else { continue };
        let name = file.strip_prefix(&web).expect("it lies below").to_str().expect("our names are UTF-8");
        let content = match name {
            ENTRY => bundle::bundle(&web, ENTRY).into_bytes(),
            // They are in the bundle, or are for developers.
            _ if name.ends_with(".js") => continue,
            _ => fs::read(file).expect("the file can be read"),
        };
        digest.update(name);
        digest.update(&content);
        let packed = out.join(format!("{at}.gz"));
        fs::write(&packed, gzip(&content)).expect("the output directory can be written");
        writeln!(
            table,
            "    File {{ name: {name:?}, content_type: {content_type:?}, gzip: include_bytes!({packed:?}) }},"
        )
        .expect("writing to a string does not fail");
    }
    let version = hex::encode(&digest.finalize()[..6]);
    let page = fs::read_to_string(web.join("index.html")).expect("there is a page");
    let source = format!(
        "/// Names the content of all files.\npub const VERSION: &str = {version:?};\n\
         const PAGE: &str = {page:?};\nstatic FILES: &[File] = &[\n{table}];\n"
    );
    fs::write(out.join("files.rs"), source).expect("the output directory can be written");
}

fn content_type(file: &Path) -> Option<&'static str> {
    let extension = file.extension()?.to_str()?;
    // Declarations are for the type checker only.
    TYPES.iter().find(|(known, _)| *known == extension).map(|(_, content_type)| *content_type)
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("the directory can be read") {
        let path = entry.expect("it can be listed").path();
        if path.is_dir() { collect(&path, files) } else { files.push(path) }
    }
}

/// Without a time or a file name, so that the same files always give the same program.
fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzBuilder::new().write(Vec::new(), Compression::best());
    encoder.write_all(content).expect("writing to memory does not fail");
    encoder.finish().expect("writing to memory does not fail")
}
