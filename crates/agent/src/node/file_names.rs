//! The names of the files that hold services and checks. They differ between versions of Consul.
//!
//! An agent loads a file under any name, but updates and removes it only under the name that it expects.

#![expect(clippy::disallowed_methods, reason = "runs at start-up")]

use std::path::Path;
use std::{fs, io};

use serde_json::Value;
use sha2::{Digest, Sha256};

/// Each folder of the data directory, and where its files have the ID.
const FOLDERS: [(&str, &str); 3] =
    [("services", "/Service/ID"), ("checks", "/Check/CheckID"), ("checks/state", "/CheckID")];

/// The hash of the ID that a file is named after.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileNames {
    /// Older versions of Consul need these names. Newer ones rename such files.
    Md5,
    Sha256,
}

impl FileNames {
    pub fn of(self, id: &str) -> String {
        match self {
            FileNames::Md5 => format!("{:x}", md5::compute(id)),
            FileNames::Sha256 => hex::encode(Sha256::digest(id)),
        }
    }

    /// Gives the files in a data directory these names. Of two files for one ID, the newer one stays.
    pub fn apply(self, data_dir: &Path) -> io::Result<()> {
        let other = if self == FileNames::Md5 { FileNames::Sha256 } else { FileNames::Md5 };
        let other_length = other.of("").len();
        for (folder, pointer) in FOLDERS {
            let folder = data_dir.join(folder);
            if !folder.try_exists()? {
                continue;
            }
            let mut files = fs::read_dir(&folder)?.collect::<io::Result<Vec<_>>>()?;
            files.retain(|file| file.file_name().len() == other_length);
            for file in &files {
                // A corrupt file is reported when the agent loads it.
                let content: Value = serde_json::from_slice(&fs::read(file.path())?).unwrap_or_default();
                if let Some(id) = content.pointer(pointer).and_then(Value::as_str) {
                    keep_newer(&file.path(), &folder.join(self.of(id)))?;
                }
            }
            if !files.is_empty() {
                platform::files::sync(&folder)?;
            }
        }
        Ok(())
    }
}

fn keep_newer(from: &Path, to: &Path) -> io::Result<()> {
    if to.try_exists()? && to.metadata()?.modified()? >= from.metadata()?.modified()? {
        fs::remove_file(from)
    } else {
        fs::rename(from, to)
    }
}
